"""The display of a running task."""

from zerostate.cli.progress import Progress
from zerostate.cli.task.live_progress import LiveProgress, TaskProgress
from zerostate.cli.task.text import list_lines
from zerostate.node.control.task_progress import remote_progress
from zerostate.node.spans import RunningSpan


def test_only_changes_are_logged_without_a_terminal(capsys):
    live = LiveProgress(Progress())
    for second, phase, stderr in (
        (1, "instantiating", None),
        (3, "executing", None),
        (4, "executing", "a\n"),
        (5, "executing", "a\nb\n"),
        (14, "executing", "a\nb\n"),
        (60, "executing", "a\nb\n"),
        (61, "transferring output", None),
    ):
        live.show(TaskProgress("bob", phase, second * 10**9, stderr))

    assert capsys.readouterr().err.splitlines() == [
        "executing on bob, 3 s",
        "executing on bob, 4 s",
        "  | a",
        "executing on bob, 14 s",
        "  | a",
        "  | b",
        "transferring output on bob, 1 min 1 s",
    ]


def test_stderr_is_escaped_and_shown_by_its_end():
    stderr = "old\n" * 9 + "." * 300 + "\x1b[2J"

    lines = TaskProgress("bob", "executing", 0, stderr).lines()

    assert len(lines) == 6
    assert lines[-1].endswith("...\\x1b[2J")


def test_phase_comes_only_from_the_executor():
    spans = [
        RunningSpan("bob", "execution.task", 0, {}),
        RunningSpan("bob", "execution.wasm.execute", 0, {"wasm.stderr": "row 7"}),
        RunningSpan("eve", "task.transfer.output", 0, {}),
    ]

    assert TaskProgress(**remote_progress("bob", spans, 5)) == TaskProgress(
        "bob",
        "executing",
        5,
        "row 7",
    )
    assert remote_progress("carol", spans, 5)["phase"] == "waiting for the result"


def test_list_shows_the_tasks_being_executed():
    task = {"task_id": "task-1", "phase": "compiling", "program": "words"}
    executing = [{**task, "elapsed_ns": 4 * 10**9, "requester": "alice"}]

    *_, row = list_lines({"tasks": [], "executing": executing})

    assert row.split() == ["task-1", "compiling", "words", "4", "s", "alice"]


def test_phase_reports_a_starved_compiler():
    spans = [RunningSpan("bob", "execution.wasm.compile", 0, {"worker.starved": True})]

    assert "low priority" in remote_progress("bob", spans, 5)["phase"]
