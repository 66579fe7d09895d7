"""``zerostate diff`` on files."""

import gzip
import json

import pytest

from kit.recorded_runs import AUTHOR, BOOKS, MS, TYPE, pairs, unit, write
from zerostate.cli.main import main


@pytest.fixture
def diff(tmp_path, capfd):
    def run(before, after, *options):
        files = write(tmp_path / "a", before), write(tmp_path / "b", after)
        code = main(["diff", *files, "--check", *options])
        return code, capfd.readouterr().out

    return run


def kinds(diff, before, after):
    """Return the kinds of all changes; those of regressions end with ``!``."""
    code, out = diff(before, after, "--json")
    changes = [c for each in json.loads(out)["operations"] for c in each["changes"]]
    assert code == any(change["is_regression"] for change in changes)
    return sorted(c["kind"] + "!" * c["is_regression"] for c in changes)


def test_n_plus_one_fails_and_names_the_test_the_statement_and_the_line(diff):
    joined = "SELECT title, name FROM book JOIN author ON author.id = author_id"
    before, after = [unit("t::list", joined)], [unit("t::list", BOOKS, *[AUTHOR] * 12)]
    code, out = diff(before, after)
    assert code == 1
    assert (
        "\n! new finding, N+1 query, 0 → 12: SELECT name FROM author WHERE id = ?\n"
        "      at views.py:7 in books\n"
        "      in t::list\n"
    ) in out
    assert out.count("FROM author WHERE") == 1
    assert diff(after, before)[0] == 0


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (
            "SELECT a FROM t WHERE b = 'x' AND c = 1",
            "SELECT a FROM t WHERE b = 'y' AND c = -2",
        ),
        ("SELECT a FROM t WHERE b IN (1)", "SELECT a FROM t WHERE b IN (2, 3)"),
        ("UPDATE t SET a = TRUE", "UPDATE t SET a = NULL"),
        ("INSERT INTO t VALUES (%s, %s)", "INSERT INTO t VALUES (%s, %s), (%s, %s)"),
        ('SAVEPOINT "s1403_x1"', 'SAVEPOINT "s2771_x12"'),
        ("RELEASE SAVEPOINT sa_savepoint_1", "RELEASE SAVEPOINT sa_savepoint_2"),
        ('ATTACH "file:/a/b.db" AS a', 'ATTACH "file:/c/d.db" AS a'),
        ('COPY t FROM "/tmp/tmpab_cdxyz/a"', 'COPY t FROM "/tmp/tmpq7rs8tuv/a"'),
        ("SELECT a FROM t WHERE b = :b_11", "SELECT a FROM t WHERE b = :b_7"),
        ("DROP TABLE tmp_3fa9c1d2e4", "DROP TABLE tmp_ab7e00c9f1"),
        ("http://127.0.0.1:40001/users/7?q=a", "http://127.0.0.1:5123/users/8?q=b"),
    ],
)
def test_values_that_vary_between_runs_are_no_change(diff, before, after):
    assert kinds(diff, [unit("t", before)], [unit("t", after)]) == []


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ([AUTHOR], [AUTHOR] * 2, ["multiplied_call!"]),
        ([AUTHOR] * 2, [AUTHOR], ["fewer_calls"]),
        ([], ["PRAGMA query_only=1", "SET search_path TO a", "SELECT 1"] * 12, []),
        ([], ["PRAGMA table_info(a)"], ["new_call!"]),
        ([], ["SET user:1 ?"], ["new_call!"]),
        (
            ["SELECT id, (SELECT max(day) FROM sale) FROM book"],
            [BOOKS],
            ["changed_call", "removed_call"],
        ),
        ([AUTHOR], [BOOKS], ["new_call!", "removed_call"]),
        ([], ["http://pay/charges/1"], ["new_call!"]),
        ([AUTHOR], [f"{AUTHOR} !locked"], ["new_error!"]),
        ([AUTHOR], [f"{AUTHOR} !statement timeout"], ["new_error"]),
        ([f"{AUTHOR} !row 1"], [f"{AUTHOR} !row 2"], []),
        ([f"{AUTHOR} !locked"], [AUTHOR], ["fixed_error"]),
        (
            [AUTHOR] * 12,
            [AUTHOR.replace("name", "name, age")] * 12,
            ["changed_call", "removed_call"],
        ),
    ],
)
def test_changes_of_one_test(diff, before, after, expected):
    assert kinds(diff, [unit("t", *before)], [unit("t", *after)]) == expected


def test_calls_of_fixtures_are_not_compared(diff):
    assert (
        kinds(diff, [unit("t", BOOKS)], [unit("t", BOOKS, fixture=[AUTHOR] * 12)]) == []
    )


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        ([unit("b", TYPE), unit("a")], ["moved_call"]),
        ([unit("b", TYPE)], ["moved_call"]),
        ([unit("a", TYPE), unit("b", TYPE, worker=2)], ["moved_call"]),
        ([unit("a", TYPE), unit("b", TYPE)], ["new_call!"]),
        ([unit("b", TYPE), unit("a", TYPE)], ["new_call!"]),
        ([unit("a"), unit("b", TYPE)], ["new_call!", "removed_call"]),
        ([unit("a", TYPE), unit("b", *[TYPE] * 3, worker=2)], ["new_call!"]),
    ],
)
def test_one_time_query_may_move_only_if_the_order_explains_it(diff, after, expected):
    assert kinds(diff, [unit("a", TYPE), unit("b")], after) == expected


def test_statement_of_many_tests_moves_to_a_worker_only_if_a_test_loses_it(diff):
    first, *others = (unit(name, TYPE) for name in "acde")
    before, gainer = [first, *others, unit("b")], unit("b", TYPE, worker=2)
    assert kinds(diff, before, [first, *others, gainer]) == ["new_call!"]
    assert kinds(diff, before, [unit("a"), *others, gainer]) == ["moved_call"]


def test_small_gain_in_a_different_order_fails_with_a_note(diff):
    before, note = [unit("a", TYPE), unit("b")], "ran in a different order"
    code, output = diff(before, [unit("b", BOOKS), unit("a", TYPE)], "--check")[:2]
    assert code == 1
    assert note in output
    assert note not in diff(before, [unit("a", TYPE), unit("b", BOOKS)])[1]
    assert note not in diff(before, [unit("b", *[BOOKS] * 3), unit("a", TYPE)])[1]
    assert note not in diff(before, [unit("b", TYPE), unit("a")])[1]


def test_later_run_without_any_call_gets_a_note(diff):
    assert "The later run has no query" in diff([unit("t", BOOKS)], [unit("t")])[1]


def test_skill_is_printed_without_arguments(capfd):
    assert main(["diff", "--skill"]) == 0
    assert capfd.readouterr().out.startswith("---\nname: zerostate\n")


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ([], [unit("t[2]", BOOKS, f"{AUTHOR} !expected")], []),
        ([unit("old", *[AUTHOR] * 12)], [unit("new", *[AUTHOR] * 12)], []),
        ([], [unit("new", *[AUTHOR] * 12)], ["new_finding!"]),
        ([], [unit("new", status="fail")], ["new_error!"]),
        ([unit("a.py::t[1]")], [unit("b.py::C::t[1]", BOOKS)], ["new_call!"]),
        ([unit("t", status="skipped")], [unit("t", BOOKS)], []),
        ([unit("t", status="fail")], [unit("t", BOOKS)], ["fixed_error", "new_call"]),
    ],
)
def test_added_renamed_and_repaired_tests(diff, before, after, expected):
    assert kinds(diff, [unit("same"), *before], [unit("same"), *after]) == expected


def test_endpoints_are_compared_per_request(diff):
    one, two = (unit("GET /books", *[BOOKS] * n, is_test=False) for n in (1, 2))
    assert kinds(diff, [one], [one] * 5) == []
    assert kinds(diff, [one] * 5, [one, two]) == ["multiplied_call!"]


def test_time_is_reported_and_attributed_but_never_fails(diff):
    before, after = ([unit("t", *[AUTHOR] * 6, call_ms=ms)] for ms in (1, 600))
    code, out = diff(before, after)
    assert code == 0
    assert "  new finding, Slow query" in out
    assert "  new finding, N+1 query" in out
    assert "  slower, 6 ms → 3.6 s: call sqlite" in out
    assert kinds(diff, before, [unit("t", *[AUTHOR] * 6, call_ms=4)]) == []


def test_markdown_quotes_all_text_and_fits_in_a_comment(diff):
    names = [f"t[{n}` <img> @all\n#]{'x' * 200}" for n in range(300)]
    after = [
        unit(name, f"SELECT `a` FROM `my t{n}` WHERE {'b = c AND ' * 50}")
        for n, name in enumerate(names)
    ]
    code, out = diff(list(map(unit, names)), after, "--markdown")
    assert code == 1
    assert "\n  - in `` t[0` <img> @all\\n#]x" in out
    assert "- **new call, 0 → 1**: `` SELECT a FROM `my t0` WHERE b" in out
    assert "--json lists 275 more changes, including 275 regressions." in out
    assert len(out) < 65_536


def test_compressed_and_indented_files_are_read(tmp_path):
    document = unit("t", BOOKS)(MS)
    (tmp_path / "a.json").write_text(
        json.dumps({"result": document}, indent=2), "utf-16"
    )
    (tmp_path / "b.gz").write_bytes(gzip.compress(json.dumps(document).encode()))
    assert (
        main(["diff", str(tmp_path / "a.json"), str(tmp_path / "b.gz"), "--check"]) == 0
    )


def test_recording_is_read_although_its_name_says_that_it_is_compressed(tmp_path):
    file = write(tmp_path / "run.jsonl.gz", [unit("t", BOOKS)])
    assert main(["diff", file, file, "--check"]) == 0


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "cannot read"),
        ("", "has no spans"),
        ('{"resourceSpans": [{"scope', "is incomplete or not OTLP JSON"),
        ("[1]", "is incomplete or not OTLP JSON"),
        (json.dumps(unit("other")(MS)), "no test or endpoint in common"),
    ],
)
def test_unusable_file_is_an_error_and_not_a_pass(tmp_path, capfd, content, message):
    if content is not None:
        (tmp_path / "b").write_text(content)
    before = write(tmp_path / "a", [unit("t")])
    assert main(["diff", before, str(tmp_path / "b"), "--check"]) == 2
    assert message in capfd.readouterr().err


INSERT = "INSERT INTO author VALUES (%s)"


@pytest.mark.parametrize("edit", [{"code": "new"}, {"fixture": [INSERT] * 2}])
def test_edited_test_fails_only_for_a_call_that_no_test_saw(diff, edit):
    before = [unit("t", AUTHOR, fixture=[INSERT]), unit("other", TYPE)]

    def after(*calls):
        return [unit("t", *calls, **edit), before[1]]

    assert kinds(diff, before, after(AUTHOR, AUTHOR, TYPE)) == ["varying_call"] * 2
    assert kinds(diff, before, after(f"{AUTHOR} !expected")) == []
    assert kinds(diff, before, after(AUTHOR, BOOKS)) == ["new_call!"]
    assert "new_finding!" in kinds(diff, before, after(*[AUTHOR] * 12))


def test_more_data_for_an_existing_loop_is_no_regression(diff):
    before, more = [unit("t", AUTHOR, AUTHOR)], [AUTHOR] * 12

    assert diff(before, [unit("t", *more, code="new")])[0] == 0
    assert diff(before, [*before, unit("added", *more)])[0] == 0
    assert diff(before, [unit("t", *more)])[0] == 1


@pytest.mark.parametrize(("calls", "code"), [(12, 0), (13, 1)])
def test_counts_that_vary_among_recordings_are_noise(tmp_path, calls, code):
    def record(name, first, second):
        tests = unit("a", *[AUTHOR] * first), unit("b", *[AUTHOR] * second)
        return write(tmp_path / name, tests)

    files = record("1", 2, 4), record("2", 6, 4), record("3", 2, calls)

    assert main(["diff", *files, "--check"]) == code
    assert main(["diff", *files[1:], "--check"]) == 1


def test_cause_is_reported_once_with_its_worst_test(diff):
    before = [unit(name) for name in "abc"]
    after = [
        unit("a", BOOKS, AUTHOR),
        unit("b", *[AUTHOR] * 12),
        unit("c", BOOKS, BOOKS),
    ]

    lines = diff(before, after)[1].splitlines()

    assert lines[0] == "2 regressions; 3 compared, 3 changed"
    assert lines[2].startswith("! new finding, N+1 query, 0 → 12: SELECT name")
    assert lines[4] == "      in b and 1 more test"
    assert lines[6].startswith("! new call, 0 → 2: SELECT id")
    assert len(lines) == 9


def test_github_gets_an_escaped_annotation_for_each_cause(tmp_path, capfd, monkeypatch):
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.chdir(tmp_path)
    before = write(tmp_path / "a", [unit("t[5%]", TYPE)])
    after = write(tmp_path / "b", [unit("t[5%]", BOOKS)])

    assert main(["diff", before, after, "--check", "--markdown"]) == 1

    assert capfd.readouterr().err == (
        f"::error title=new call%2C 0 → 1,file=views.py,line=7::{BOOKS}"
        "%0Aat views.py:7 in books%0Ain t[5%25]\n"
    )


def test_internal_error_does_not_look_like_a_regression(diff, monkeypatch):
    monkeypatch.setattr("zerostate.diff.sources.difference", None)

    assert diff([unit("t")], [unit("t")])[0] == 3


def test_shared_fixture_does_not_make_a_test_edited(diff):
    after = [unit("t", AUTHOR, AUTHOR, fixture=[INSERT])]

    assert kinds(diff, [unit("t", AUTHOR)], after) == ["multiplied_call!"]


def test_removed_tests_do_not_excuse_a_loop(diff):
    before = [unit("removed", *[AUTHOR] * 9), unit("t")]

    assert kinds(diff, before, [unit("t", *[AUTHOR] * 5)]) == ["new_call!"]


def test_failed_tests_are_one_cause(diff):
    before, after = ([unit(n, status=s) for n in "ab"] for s in ("pass", "fail"))

    assert diff(before, after)[1].startswith("1 regression; 2 compared, 2 changed")


@pytest.mark.parametrize(
    ("table", "has_moved", "is_reordered", "code"),
    [
        ("content_type", True, True, 1),
        ("content_type", False, True, 1),
        ("django_content_type", False, True, 0),
        ("django_content_type", False, False, 1),
    ],
)
def test_cache_may_be_filled_by_another_statement(
    diff, table, has_moved, is_reordered, code
):
    by_id = f"SELECT model FROM {table} WHERE id = 1"
    moved = [TYPE] if has_moved else []
    after = [unit("b", by_id, *moved), unit("a")]

    before = [unit("a", *moved), unit("b")]
    assert diff(before, after if is_reordered else after[::-1])[0] == code


def test_timing_noise_of_a_test_is_not_listed(diff):
    before, after = ([unit("t", BOOKS, call_ms=ms)] for ms in (300, 2_000))

    assert diff(before, after)[1] == "No regressions; 1 compared, 0 changed\n"
    assert "slower" in kinds(diff, before, after)


@pytest.mark.parametrize(("function", "code"), [("roadmap", 0), ("other", 1)])
def test_error_is_not_new_because_its_route_was_renamed(diff, function, code):
    def failing(route, function):
        def build(start_ns):
            request = unit("t", BOOKS)(start_ns)
            span = request["resourceSpans"][0]["scopeSpans"][0]["spans"][0]
            text = (
                "Traceback (most recent call last):\n"
                f'  File "/srv/shop/views.py", line 4, in {function}\nHttp404\n'
            )
            details = {"exception.type": "Http404", "exception.stacktrace": text}
            span |= {"name": route, "kind": 2, "status": {"code": 2}, "attributes": []}
            span["events"] = [{"name": "exception", "attributes": pairs(details)}]
            return request

        return [build]

    result, output = diff(failing("GET /a", "roadmap"), failing("GET /b", function))

    assert result == code
    assert ("at shop/views.py:4 in other" in output) is bool(code)
