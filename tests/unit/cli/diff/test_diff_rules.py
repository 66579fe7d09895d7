"""The limits of the rules of ``zerostate diff``, and its use of recorded stacks."""

import json

import pytest

from kit.recorded_runs import AUTHOR, BOOKS, TYPE, Call, unit, write
from zerostate.cli.main import main

TEST = "tests/test_a.py:5 in test_a"
GET = "repository.py:3 in get"
VIEW = "views.py:9 in listing"


@pytest.fixture
def regressions(tmp_path, capfd):
    def run(*runs):
        files = [write(tmp_path / str(at), each) for at, each in enumerate(runs)]
        code = main(["diff", *files, "--check", "--json"])
        causes = json.loads(capfd.readouterr().out)["causes"]
        found = [each for each in causes if each["is_regression"]]
        assert code == bool(found)
        return found

    return run


def loop(count, *callers, request=""):
    """Return calls of `GET` from one execution of each caller."""
    frames = dict.fromkeys(callers, 0)
    return [Call(AUTHOR, {GET: 1 + n, **frames}, request) for n in range(count)]


@pytest.mark.parametrize(
    ("callers", "is_counted"),
    [
        (["factory/tests/base.py:2 in get_page", f"factory/{TEST}"], True),
        (["tests/test_a.py:2 in test_factory.<locals>.<lambda>", TEST], True),
        (["tests/test_factories.py:2 in get_page", TEST], True),
        (["tests/base.py:2 in is_satisfactory", TEST], True),
        (["tests/factories/author.py:2 in create", TEST], False),
        (["tests/test_a.py:2 in AuthorFactory.create", TEST], False),
        (["tests/test_a.py:2 in author_factory", TEST], False),
    ],
)
def test_only_the_calls_of_a_factory_are_ignored(regressions, callers, is_counted):
    runs = ([unit("t", *loop(count, VIEW, *callers))] for count in (1, 2))

    assert bool(regressions(*runs)) == is_counted


def test_test_runner_is_not_the_location_of_a_librarys_loop(regressions):
    callers = TEST, "manage.py:18 in main"
    runs = ([unit("t", *loop(n, *callers, request="GET /"))] for n in (1, 12))

    assert [each["frames"] for each in regressions(*runs)] == [[GET]]


def test_location_is_the_site_that_grew(regressions):
    busy = loop(3, "views.py:2 in menu", VIEW, TEST)
    after = [unit("t", *busy, Call(AUTHOR, {VIEW: 0, TEST: 0}))]

    (cause,) = regressions([unit("t", *busy)], after)

    assert cause["location"] == VIEW


def test_truncated_stack_is_replaced_by_the_location(regressions):
    call = Call(AUTHOR, {GET: 1, "views.py:9 i": 2})

    (cause,) = regressions([unit("t")], [unit("t", call)])

    assert cause["location"] == "views.py:7 in books"


def test_count_is_that_of_the_largest_request(regressions):
    def run(*counts):
        requests = (loop(n, TEST, request=f"GET /#{at}") for at, n in enumerate(counts))
        return [unit("t", *(call for each in requests for call in each))]

    assert not regressions(run(1), run(1, 1, 1))
    assert regressions(run(1, 1), run(2, 1))


def test_removed_call_excuses_only_one_replacement(regressions):
    first, second = (AUTHOR.replace("name", column) for column in "ab")

    assert len(regressions([unit("t", AUTHOR)], [unit("t", first, second)])) == 1


def test_edited_test_may_use_another_endpoint(regressions):
    before = [unit("t", Call(AUTHOR, {}, "GET /a"), code="old")]

    def after(request):
        return [unit("t", Call(BOOKS, {}, request), code="new")]

    assert not regressions(before, after("GET /b"))
    assert regressions(before, after("GET /a"))


def test_further_recordings_do_not_raise_the_total_of_a_moved_call(regressions):
    before = [unit("a", TYPE), unit("b")]

    assert regressions(before, before, [unit("b", TYPE), unit("a", TYPE)])


@pytest.mark.parametrize(("count", "is_regression"), [(2, False), (3, True)])
def test_cache_is_filled_with_few_calls(regressions, count, is_regression):
    calls = ["SELECT model FROM django_content_type WHERE id = 1"] * count

    found = regressions([unit("a"), unit("b")], [unit("b", *calls), unit("a")])

    assert bool(found) == is_regression


def test_new_statement_is_not_excused_by_a_moved_call_of_its_family(regressions):
    new = AUTHOR.replace("name", "email")
    before = [unit("a", AUTHOR), unit("b")]

    assert not regressions(before, [unit("b", AUTHOR), unit("a")])
    assert regressions(before, [unit("b", AUTHOR, new), unit("a")])
    known = unit("c", new)
    assert not regressions([*before, known], [unit("b", AUTHOR, new), unit("a"), known])


def test_single_call_joins_the_cause_of_its_loop(regressions):
    after = [unit("a", *loop(12, VIEW, TEST)), unit("b", *loop(1, VIEW, TEST))]

    (cause,) = regressions([unit("a"), unit("b")], after)

    assert (cause["location"], len(cause["operations"])) == (VIEW, 2)


def test_moved_tests_with_an_ambiguous_name_are_not_matched(regressions):
    before = [unit("same"), unit("a.py::t"), unit("b.py::t", BOOKS)]

    assert not regressions(before, [unit("same"), unit("c.py::t", BOOKS)])


def test_settings_outside_the_repository_are_not_read(
    regressions, tmp_path, monkeypatch
):
    (tmp_path / "pyproject.toml").write_text("[tool.zerostate.diff]\nfail-on = []\n")
    (tmp_path / "project" / ".git").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")

    assert regressions([unit("t")], [unit("t", BOOKS)])


def test_improvement_gets_no_annotation(tmp_path, capfd, monkeypatch):
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    before = write(tmp_path / "a", [unit("t", BOOKS)])

    assert main(["diff", before, write(tmp_path / "b", [unit("t")]), "--check"]) == 0

    assert not capfd.readouterr().err


def test_base_without_code_hashes_does_not_make_tests_edited(regressions):
    assert regressions([unit("t", AUTHOR, code="")], [unit("t", AUTHOR, AUTHOR)])


@pytest.mark.parametrize(
    ("losers", "gainers", "count", "route", "is_regression"),
    [
        (2, 6, 1, "GET /", False),
        (1, 2, 1, "GET /", True),
        (2, 7, 1, "GET /", True),
        (2, 2, 3, "GET /", True),
        (2, 3, 1, "GET /other", True),
    ],
)
def test_refresh_of_an_expiring_cache_may_fall_into_other_tests(
    regressions, losers, gainers, count, route, *, is_regression
):
    def run(refreshing, count):
        routes = ["GET /"] * losers + [route] * gainers
        return [
            unit(
                f"t{number}",
                Call(BOOKS, {}, request),
                *[Call(AUTHOR, {}, request)] * (count if number in refreshing else 0),
            )
            for number, request in enumerate(routes)
        ]

    before, after = run(range(losers), 1), run(range(losers, losers + gainers), count)

    assert bool(regressions(before, after)) == is_regression
