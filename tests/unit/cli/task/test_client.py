"""``zerostate task`` commands against a scripted node."""

import asyncio
import json
import os
import socketserver
import threading

import pytest

from zerostate.cli.main import main
from zerostate.cli.task import client
from zerostate.units import NS_PER_S


@pytest.mark.parametrize("text", ["[]", "null", '"name"', "0"])
def test_non_object_manifest_is_rejected(text, tmp_path, capsys):
    fields = tmp_path / "fields.json"
    fields.write_text(text)
    files = ["module.wasm", "--input", "input", "--manifest", str(fields)]

    code = main(["task", "submit", *files, "--node", str(tmp_path)])

    assert code == 2
    assert "fields.json: not a JSON object" in capsys.readouterr().err


IDS = {"task_id": "task-1", "trace_id": "ab", "trace_url": "http://page/trace/ab"}
TRAPPED = {"code": "trap", "message": "it did", "data": {**IDS, "task": {"id": "1"}}}
LATE = {"code": "task_deadline", "message": "it goes on", "data": {}}


@pytest.fixture
def node(tmp_path):
    """A node that accepts tasks and returns the final response set by the test."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            request = json.loads(self.rfile.readline())
            is_new = request["method"] == "task_submit"
            self.server.requests[request["method"]] = request["params"]
            for stage in [] if is_new else self.server.stages:
                self.wfile.write(json.dumps(stage).encode() + b"\n")
            response = self.server.submit_response if is_new else self.server.ending
            if response is not None:
                self.wfile.write(json.dumps(response).encode() + b"\n")

    path = str(tmp_path / "control.sock")
    with socketserver.ThreadingUnixStreamServer(path, Handler) as server:
        server.submit_response = {"result": IDS}
        server.requests, server.stages = {}, []
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ({"result": {**IDS, "task": {"id": "1"}}}, 0),
        ({"error": TRAPPED}, 1),
        ({"error": LATE}, 1),
        (None, 3),
    ],
    ids=["success", "failure", "timeout", "disconnect"],
)
def test_trace_url_is_printed_for_every_outcome(node, tmp_path, capsys, ending, code):
    node.ending = ending
    args = ["task", "submit", "m.wasm", "--input", "i", "--node", str(tmp_path)]

    assert main(args) == code
    captured = capsys.readouterr()
    assert "Follow it at http://page/trace/ab\n" in captured.err
    assert captured.out.endswith("\nView it at http://page/trace/ab\n")

    assert main([*args, "--json"]) == code
    assert json.loads(capsys.readouterr().out)["trace_url"] == "http://page/trace/ab"


def test_rejected_task_prints_only_error_unless_json(node, tmp_path, capsys):
    data = {**IDS, "task": {"id": "task-1", "outcome": "manifest"}}
    node.submit_response = {
        "error": {"code": "manifest", "message": "name: no", "data": data}
    }
    args = ["task", "submit", "m.wasm", "--input", "i", "--node", str(tmp_path)]

    assert main(args) == 2
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("", "error: name: no\n")

    assert main([*args, "--json"]) == 2
    assert json.loads(capsys.readouterr().out)["task"] == data["task"]


def test_unknown_task_prints_only_error(node, tmp_path, capsys):
    unknown = {"code": "task_unknown", "message": "no task task-9", "data": {}}
    node.ending = {"error": unknown}

    assert main(["task", "cancel", "task-9", "--node", str(tmp_path)]) == 1
    captured = capsys.readouterr()
    assert captured.out == ""
    assert "no task task-9" in captured.err


def test_cancelled_task_is_not_shown_as_failed(node, tmp_path, capsys):
    data = {"task": {"id": "task-1", "outcome": "cancelled"}}
    node.ending = {"error": {"code": "cancelled", "message": "it is", "data": data}}

    assert main(["task", "result", "task-1", "--node", str(tmp_path)]) == 1
    assert capsys.readouterr().out == "task-1  cancelled\n"


def test_detach_prints_only_task_id(node, tmp_path, capsys):
    args = ["task", "submit", "m.wasm", "--input", "i", "--node", str(tmp_path)]

    assert main([*args, "--detach"]) == 0

    captured = capsys.readouterr()
    assert (captured.out, captured.err) == (
        "task-1\n",
        "Follow it at http://page/trace/ab\n",
    )


DONE = {
    "id": "task-1",
    "program": "words",
    "outcome": "ok",
    "executor": "12D3KooA",
    "output_bytes": 10,
    "output_preview": "1\n2\n3\n4\n5\n",
}
RECEIPT = {"price": 1025, "verified": True, "wall_time_ns": NS_PER_S // 2}
PAID = {"amount": 1025, "verified": True}


def test_result_is_summarised_unless_details_is_set(node, tmp_path, capsys):
    response = {**IDS, "task": DONE, "receipt": RECEIPT, "payment": PAID}
    node.ending = {"result": response}
    args = ["task", "submit", "m.wasm", "--node", str(tmp_path)]

    assert main(args) == 0
    assert capsys.readouterr().out.splitlines() == [
        "task-1  done",
        "program  words in 0.500 s on 12D3KooA",
        "output   1",
        "         2",
        "         3",
        "         … 10 bytes in total; run: zerostate task result task-1 --output FILE",
        "price    1,025, paid",
        "check    none",
        "View it at http://page/trace/ab",
    ]
    assert main([*args, "--details"]) == 0
    assert "\nReceipt (verified)\n  price         1025\n" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"payment": None}, "1,025, not paid yet"),
        ({"receipt": {**RECEIPT, "price": 0}, "payment": None}, "free"),
        ({"receipt": {"verified": False}}, "not paid: the receipt failed verification"),
    ],
)
def test_price_line_reflects_payment_state(node, tmp_path, capsys, changes, expected):
    response = {**IDS, "task": DONE, "receipt": RECEIPT, "payment": PAID, **changes}
    node.ending = {"result": response}
    assert main(["task", "result", "task-1", "--node", str(tmp_path)]) == 0
    assert f"price    {expected}" in capsys.readouterr().out


def submit(directory, *more):
    return main(["task", "submit", "m.wasm", "--node", str(directory), *more])


@pytest.mark.parametrize(
    ("limits", "options", "deadline_s"),
    [
        ({}, [], 60),
        ({"wall_s": 5}, [], 60),
        ({"wall_s": 300}, [], 330),
        ({"wall_s": 599.5}, [], 629.5),
        ({"wall_s": 300}, ["--deadline", "7"], 7),
        ({"wall_s": 10**400}, [], 60),
        ({"wall_s": "long"}, [], 60),
    ],
)
def test_default_deadline_covers_wall_time_limit(
    node, tmp_path, limits, options, deadline_s
):
    fields = tmp_path / "fields.json"
    fields.write_text(json.dumps({"limits": limits}))

    assert submit(tmp_path, "--detach", "--manifest", str(fields), *options) == 0

    assert node.requests["task_submit"]["deadline_s"] == deadline_s


def test_detach_prints_command_to_save_output(node, tmp_path, capsys):
    assert submit(tmp_path, "--detach", "--output", "a b", "--output-dir", "new") == 0

    captured = capsys.readouterr()
    assert captured.out == "task-1\n"
    assert "task result task-1 --output 'a b' --output-dir new\n" in captured.err


def test_unsaved_files_print_hint(node, tmp_path, capsys):
    node.ending = {"result": {**IDS, "task": {**DONE, "files": {"a.txt": 3}}}}

    assert submit(tmp_path) == 0

    assert "task result task-1 --output-dir DIR\n" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("piped", "options", "has_note"),
    [(b"data", [], True), (b"", [], False), (b"data", ["--input", "-"], False)],
)
@pytest.mark.usefixtures("node")
def test_ignored_piped_input_prints_note(tmp_path, capsys, piped, options, has_note):
    reading, writing = os.pipe()
    os.write(writing, piped)
    os.close(writing)
    with os.fdopen(reading) as pipe, pytest.MonkeyPatch.context() as patch:
        patch.setattr("sys.stdin", pipe)
        assert submit(tmp_path, "--detach", *options) == 0

    assert ("--input -" in capsys.readouterr().err) == has_note


def test_queue_position_is_printed_once_without_terminal(node, tmp_path, capsys):
    node.stages = [
        {
            "progress": {
                "stage": "task.now",
                "text": text,
                "data": {"tasks_ahead": ahead},
            }
        }
        for text, ahead in (("behind 2", 2), ("behind 1", 1), ("1 MiB sent", None))
    ]
    node.ending = {"result": {**IDS, "task": DONE}}

    assert submit(tmp_path) == 0

    assert capsys.readouterr().err.splitlines()[1:] == ["task-1  behind 2"]


def test_each_new_reason_for_waiting_is_printed(node, tmp_path, capsys):
    node.stages = [
        {
            "progress": {
                "stage": "task.now",
                "text": f"queued: {reason}",
                "data": {"tasks_ahead": 0, "waiting": reason},
            }
        }
        for reason in ("busy", "", "busy", "no peers")
    ]
    node.ending = {"result": {**IDS, "task": DONE}}

    assert submit(tmp_path) == 0

    lines = capsys.readouterr().err.splitlines()[1:]
    assert lines == ["task-1  queued: busy", "task-1  queued: no peers"]


def test_status_and_list_say_why_a_task_waits(node, tmp_path, capsys):
    task_id = "task-" + "0" * 32
    task = {"task_id": task_id, "state": "queued", "waiting": "no\x1b peers"}
    node.ending = {"result": {**task, "tasks_ahead": 0, "stages": [], "error": None}}
    assert main(["task", "status", task_id, "--node", str(tmp_path)]) == 0
    assert capsys.readouterr().out.endswith("next in the queue: no\\x1b peers\n")

    task |= {"begun_unix_ns": 0, **dict.fromkeys(("program", "executor", "price"))}
    node.ending = {"result": {"tasks": [task], "waiting": [task["waiting"]]}}
    assert main(["task", "list", "--node", str(tmp_path)]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[2:] == ["Queued tasks are waiting: no\\x1b peers"]


def test_list_prints_table(node, tmp_path, capsys):
    submitted = {"begun_unix_ns": 0}
    nothing = dict.fromkeys(("program", "executor", "price"))
    node.ending = {
        "result": {
            "tasks": [
                {"task_id": "task-2", "state": "queued", **nothing, **submitted},
                {
                    "task_id": "task-1",
                    "state": "done",
                    "program": "words",
                    "executor": "12D3KooA",
                    "price": 1025,
                    **submitted,
                },
            ]
        }
    }
    assert main(["task", "list", "--node", str(tmp_path)]) == 0
    titles, newest, oldest = capsys.readouterr().out.splitlines()
    assert titles.index("PRICE") == oldest.index("1,025")
    assert newest.split()[:4] == ["task-2", "queued", "-", "-"]
    assert oldest.split()[:4] == ["task-1", "done", "words", "1,025"]
    assert oldest.endswith("12D3KooA")

    node.ending = {"result": {"tasks": []}}
    assert main(["task", "list", "--node", str(tmp_path)]) == 0
    assert capsys.readouterr().out.startswith("No tasks.")


@pytest.mark.parametrize("command", ["try", "submit"])
def test_unknown_option_hints_at_module_arguments(command, capsys):
    assert main(["task", command, "m.wasm", "--year", "2024"]) == 2
    errors = capsys.readouterr().err
    assert f"after --: zerostate task {command} MODULE -- --year" in errors


def result_of(tmp_path, stages):
    """Wait for a finished task on a node that replays `stages`."""
    path = tmp_path / "control.sock"
    lines = [
        {"progress": {"stage": f"stage.{text}", "text": text, "data": data}}
        for text, data in stages
    ]

    async def respond(reader, writer):
        await reader.readline()
        for line in (*lines, {"result": {}}):
            writer.write(json.dumps(line).encode() + b"\n")
        writer.close()
        await writer.wait_closed()

    async def run():
        async with await asyncio.start_unix_server(respond, path):
            request = client.Request(path, as_json=True, details=True)
            await client.wait_for("task-1", request, client.OutputTargets(), wait_s=5)

    asyncio.run(run())


def test_replayed_stages_use_node_timestamps(tmp_path, capsys):
    at_ns = 1_800_000_000 * NS_PER_S
    result_of(
        tmp_path,
        [
            ("begun", {"at_unix_ns": at_ns}),
            ("formed", {"at_unix_ns": at_ns + NS_PER_S // 2}),
            ("paid", {"at_unix_ns": at_ns + 75 * NS_PER_S}),
        ],
    )

    assert capsys.readouterr().err.splitlines() == [
        "  0.00 s  begun",
        "  0.50 s  formed",
        " 75.00 s  paid",
    ]


def test_stage_without_timestamp_uses_local_time(tmp_path, capsys):
    result_of(tmp_path, [("begun", None)])

    assert capsys.readouterr().err.endswith(" s  begun\n")
