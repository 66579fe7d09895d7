"""The table ``[tool.zerostate.diff]`` of pyproject.toml."""

import json

import pytest

from kit.recorded_runs import AUTHOR, BOOKS, unit, write
from zerostate.cli.diff.rendering import text_lines
from zerostate.cli.main import main
from zerostate.diff.policy import Policy
from zerostate.trace_analysis.findings.finding import Finding, FindingKind
from zerostate.trace_analysis.runs.differences import Change, ChangeKind, Difference
from zerostate.trace_analysis.runs.executions import Operation


@pytest.fixture
def check(tmp_path, monkeypatch):
    (tmp_path / "below").mkdir()
    (tmp_path / "below" / "pyproject.toml").write_text("[tool.other]\n")
    monkeypatch.chdir(tmp_path / "below")

    def run(settings, *calls, name="shop/tests/test_a.py::test_b[1]"):
        text = f"[tool.zerostate.diff]\r\n{settings}"
        (tmp_path / "pyproject.toml").write_text(text, "utf-8-sig")
        before = write(tmp_path / "a", [unit(name)])
        after = write(tmp_path / "b", [unit(name, *calls)])
        return main(["diff", before, after, "--check"])

    return run


@pytest.mark.parametrize(
    ("settings", "code"),
    [
        ("", 1),
        ("ignore-statements = ['from  \"BOOK\"']", 0),
        ("ignore_statements = 'SELECT * FROM book'", 0),
        ("ignore-statements = ['SELECT id, … 1 more column FROM book']", 0),
        ("ignore-statements = ['FROM book * SELECT', 'FROM b??k']", 1),
        ("ignore-paths = ['./views.py']", 0),
        ("ignore-paths = ['**/tests/']", 0),
        ("ignore-paths = ['shop/*/test_a.py']", 0),
        ("ignore-paths = ['shop/tests/test_a.py::test_b']", 0),
        ("ignore-paths = ['test', 'iews.py']", 1),
        ("fail-on = ['calls']", 1),
        ("fail-on = ['n-plus-one', 'findings', 'errors']", 0),
        ("fail-on = []", 0),
    ],
)
def test_settings_select_what_fails(check, settings, code):
    assert check(settings, BOOKS) == code


def test_statement_from_an_earlier_report_is_still_ignored(check):
    settings = "ignore-statements = ['id = ?::UUID AND a = :p?']"

    assert check(settings, "SELECT a FROM t WHERE id = $1::UUID AND a = :p1") == 0


@pytest.mark.parametrize(("calls", "code"), [(1, 0), (2, 1), (12, 1)])
def test_short_loop_counts_as_n_plus_one(check, calls, code):
    assert check("fail-on = ['n-plus-one']", *[AUTHOR] * calls) == code


@pytest.mark.parametrize("kind", FindingKind)
@pytest.mark.parametrize("title", ["Reworded", "N+1 query"])
def test_category_of_a_finding_depends_on_its_kind_only(kind, title):
    change = Change(
        ChangeKind.NEW_FINDING, BOOKS, is_regression=True, title=title, finding=kind
    )
    result = Difference(1, [], [], {Operation("", "test_a"): [change]})

    Policy(fail_on=["n-plus-one"]).apply(result)

    loops = {"n_plus_one_query", "n_plus_one_call", "repeated_call"}
    assert result.regressions == (kind in loops)


def test_reworded_loop_in_an_added_test_fails_the_check(tmp_path, monkeypatch, capfd):
    monkeypatch.setattr(Finding, "title", "Reworded")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "pyproject.toml").write_text(
        "[tool.zerostate.diff]\nfail-on = ['n-plus-one']"
    )
    before = write(tmp_path / "a", [unit("old")])
    after = write(tmp_path / "b", [unit("old"), unit("new", *[AUTHOR] * 12)])

    assert main(["diff", before, after, "--check", "--json"]) == 1

    [cause] = json.loads(capfd.readouterr().out)["causes"]
    assert cause["title"] == "Reworded"
    assert "finding" not in cause


def test_report_counts_what_is_ignored(check, capfd):
    assert check("ignore-statements = ['book']", BOOKS, AUTHOR) == 1

    output = capfd.readouterr().out
    assert "FROM book" not in output
    assert "pyproject.toml ignores 1 regression." in output


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("ignore-path = []", "did you mean ignore-paths?"),
        ("ignore-paths = ['']", "expected a list of non-empty strings"),
        ("fail-on = ['n+1']", "'n+1' is not in n-plus-one, calls"),
        ("fail-on = [", "pyproject.toml: "),
    ],
)
def test_invalid_setting_is_an_error(check, capfd, settings, message):
    assert check(settings, BOOKS) == 2
    assert message in capfd.readouterr().err


@pytest.mark.parametrize(
    ("pattern", "code"),
    [("shop/tests.py", 0), ("views.py::books", 0), ("views.py::other", 1)],
)
def test_path_matches_a_function_or_the_module_of_a_unittest(check, pattern, code):
    settings = f"ignore-paths = ['{pattern}']"

    assert check(settings, BOOKS, name="shop.tests.Books.test_list") == code


def test_reported_names_are_readable_and_a_statement_can_be_pasted():
    columns = ", ".join(f'"book"."column_{letter}"' for letter in "abcdefgh")
    statement = f'SELECT {columns} FROM "book" WHERE "book"."id" = ?'
    change = Change(ChangeKind.NEW_CALL, statement, is_regression=True)
    route = Operation("GET ^books/(?P<pk>[^/.]+)/$", "shop")
    result = Difference(1, [], [], {route: [change]})
    shown = "SELECT … FROM book WHERE id = ?"

    report = "\n".join(line for line, _ in text_lines(result))
    Policy(ignore_statements=[shown]).apply(result)

    assert shown in report
    assert "in GET /books/{pk}/ (shop)" in report
    assert not result.regressions
