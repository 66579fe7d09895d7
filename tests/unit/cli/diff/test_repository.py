"""The parts of a comparison that depend on the files of the repository."""

import subprocess

import pytest

from kit.recorded_runs import BOOKS, unit, write
from zerostate.cli.diff.rendering import annotation_lines
from zerostate.cli.main import main
from zerostate.telemetry.profiling import code_hash
from zerostate.trace_analysis.runs.differences import Change, ChangeKind, Difference
from zerostate.trace_analysis.runs.executions import Operation


@pytest.mark.parametrize(
    ("hashes", "order", "status", "code"),
    [
        (("a", "a"), "write read", "pass", 0),
        (("a", "a"), "added read write", "pass", 0),
        (("a", "a"), "read write added", "pass", 1),
        (("a", "a"), "write read", "fail", 1),
        (("a", "b"), "write read", "pass", 1),
        (("", ""), "write read", "pass", 1),
    ],
)
def test_other_predecessors_excuse_only_an_unchanged_application(
    tmp_path, hashes, order, status, code
):
    old, new = hashes
    before = [unit(name, application=old) for name in ("read", "write")]
    reader = unit("read", *[BOOKS] * 12, application=new, status=status)
    after = [
        reader if name == "read" else unit(name, application=new)
        for name in order.split()
    ]
    files = write(tmp_path / "a", before), write(tmp_path / "b", after)

    assert main(["diff", *files, "--check"]) == code


def test_application_hash_covers_any_language_but_no_database(tmp_path, monkeypatch):
    def hash_with(name, content):
        (tmp_path / name).write_bytes(content)
        git("add", name)
        return code_hash.application_hash.__wrapped__()

    def git(*arguments):
        subprocess.run(["git", *arguments], check=True)

    monkeypatch.chdir(tmp_path)
    git("init", "-q")

    assert hash_with("main.go", b"1") != hash_with("main.go", b"2")
    assert hash_with("shop.db", b"\0a") == hash_with("shop.db", b"\0b")
    git("init", "-q", "library")
    git("update-index", "--add", "--cacheinfo", f"160000,{'1' * 40},library")
    assert hash_with("main.go", b"3") == ""


def test_application_hash_covers_sources_but_not_tests_or_reports(
    tmp_path, monkeypatch
):
    def hash_after_editing(name):
        with (tmp_path / name).open("a") as file:
            file.write("edited")
        return code_hash.application_hash.__wrapped__()

    (tmp_path / "tests").mkdir()
    monkeypatch.chdir(tmp_path / "tests")
    assert hash_after_editing("uv.lock") == ""
    for command in ("git init -q", "git add uv.lock"):
        subprocess.run(command.split(), cwd=tmp_path, check=True)

    assert len(set(map(hash_after_editing, ["shop.py", "shop.py", "uv.lock"]))) == 3
    assert (
        len(set(map(hash_after_editing, ["shop.py", "tests/a.py", "report.html"]))) == 1
    )


@pytest.mark.parametrize(
    ("location", "full_path", "expected"),
    [
        ("web/a/api/views.py:7 in get", "", "web/a/api/views.py,line=7"),
        ("a/api/views.py:7", "", "web/a/api/views.py,line=7"),
        ("api/views.py:7", "/ci/web/b/api/views.py", "web/b/api/views.py,line=7"),
        ("api/views.py:7", "", "web/test_a.py"),
        ("orm/setup.py:7", "/env/site-packages/orm/setup.py", "web/test_a.py"),
        ("", "", "web/test_a.py"),
    ],
)
def test_annotation_has_a_path_from_the_root(location, full_path, expected):
    files = ["setup.py", "web/a/api/views.py", "web/b/api/views.py", "web/test_a.py"]
    change = Change(
        ChangeKind.NEW_ERROR, BOOKS, True, location=location, full_path=full_path
    )
    result = Difference(1, [], [], {Operation("test_a.py::test_b"): [change]})

    [line] = annotation_lines(result, files)

    assert f",file={expected}::" in line


def test_order_between_workers_excuses_nothing(tmp_path):
    other = unit("write", application="a", worker=2)
    before = [unit("read", application="a"), other]
    after = [other, unit("read", *[BOOKS] * 12, application="a")]
    files = write(tmp_path / "a", before), write(tmp_path / "b", after)

    assert main(["diff", *files, "--check"]) == 1
