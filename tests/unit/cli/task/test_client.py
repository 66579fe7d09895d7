"""cli.task.client: what is wrong with a task before any node hears of it."""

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
def test_fields_of_a_manifest_that_are_no_object_are_refused(text, tmp_path, capsys):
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
    """A node that takes a task, and says of its end what the test has put there."""

    class Answers(socketserver.StreamRequestHandler):
        def handle(self):
            request = json.loads(self.rfile.readline())
            is_new = request["method"] == "task_submit"
            self.server.asked[request["method"]] = request["params"]
            for stage in [] if is_new else self.server.stages:
                self.wfile.write(json.dumps(stage).encode() + b"\n")
            answer = self.server.taking if is_new else self.server.ending
            if answer is not None:
                self.wfile.write(json.dumps(answer).encode() + b"\n")

    path = str(tmp_path / "control.sock")
    with socketserver.ThreadingUnixStreamServer(path, Answers) as server:
        server.taking = {"result": IDS}
        server.asked, server.stages = {}, []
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
    ids=["well", "badly", "late", "node gone"],
)
def test_however_a_task_ends_it_is_told_where_its_trace_is(
    node, tmp_path, capsys, ending, code
):
    node.ending = ending
    words = ["task", "submit", "m.wasm", "--input", "i", "--node", str(tmp_path)]

    assert main(words) == code
    told = capsys.readouterr()
    assert "Follow it at http://page/trace/ab\n" in told.err
    assert told.out.endswith("\nSee it at http://page/trace/ab\n")

    assert main([*words, "--json"]) == code
    assert json.loads(capsys.readouterr().out)["trace_url"] == "http://page/trace/ab"


def test_of_a_task_that_the_node_refuses_people_are_only_told_why(
    node, tmp_path, capsys
):
    data = {**IDS, "task": {"id": "task-1", "outcome": "manifest"}}
    node.taking = {"error": {"code": "manifest", "message": "name: no", "data": data}}
    words = ["task", "submit", "m.wasm", "--input", "i", "--node", str(tmp_path)]

    assert main(words) == 2
    told = capsys.readouterr()
    assert (told.out, told.err) == ("", "error: name: no\n")

    assert main([*words, "--json"]) == 2
    assert json.loads(capsys.readouterr().out)["task"] == data["task"]


def test_of_a_task_that_nobody_knows_only_the_error_is_shown(node, tmp_path, capsys):
    unknown = {"code": "task_unknown", "message": "no task task-9", "data": {}}
    node.ending = {"error": unknown}

    assert main(["task", "cancel", "task-9", "--node", str(tmp_path)]) == 1
    told = capsys.readouterr()
    assert told.out == ""
    assert "no task task-9" in told.err


def test_a_cancelled_task_is_not_called_failed(node, tmp_path, capsys):
    data = {"task": {"id": "task-1", "outcome": "cancelled"}}
    node.ending = {"error": {"code": "cancelled", "message": "it is", "data": data}}

    assert main(["task", "result", "task-1", "--node", str(tmp_path)]) == 1
    assert capsys.readouterr().out == "task-1  cancelled\n"


def test_a_detached_task_is_told_by_its_id_alone(node, tmp_path, capsys):
    words = ["task", "submit", "m.wasm", "--input", "i", "--node", str(tmp_path)]

    assert main([*words, "--detach"]) == 0

    told = capsys.readouterr()
    assert (told.out, told.err) == ("task-1\n", "Follow it at http://page/trace/ab\n")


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


def test_what_came_of_a_task_is_told_in_a_few_lines_unless_all_is_wanted(
    node, tmp_path, capsys
):
    answer = {**IDS, "task": DONE, "receipt": RECEIPT, "payment": PAID}
    node.ending = {"result": answer}
    words = ["task", "submit", "m.wasm", "--node", str(tmp_path)]

    assert main(words) == 0
    assert capsys.readouterr().out.splitlines() == [
        "task-1  done",
        "program  words in 0.500 s on 12D3KooA",
        "output   1",
        "         2",
        "         3",
        "         … 10 bytes in all: zerostate task result task-1 --output FILE",
        "price    1,025, paid",
        "See it at http://page/trace/ab",
    ]
    assert main([*words, "--details"]) == 0
    assert "\nReceipt (verified)\n  price         1025\n" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"payment": None}, "1,025, not paid yet"),
        ({"receipt": {**RECEIPT, "price": 0}, "payment": None}, "nothing"),
        ({"receipt": {"verified": False}}, "not paid: the receipt does not prove the"),
    ],
)
def test_what_a_task_cost_is_told_as_it_is(node, tmp_path, capsys, changes, told):
    answer = {**IDS, "task": DONE, "receipt": RECEIPT, "payment": PAID, **changes}
    node.ending = {"result": answer}
    assert main(["task", "result", "task-1", "--node", str(tmp_path)]) == 0
    assert f"price    {told}" in capsys.readouterr().out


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
def test_a_task_is_waited_for_as_long_as_it_may_run(
    node, tmp_path, limits, options, deadline_s
):
    fields = tmp_path / "fields.json"
    fields.write_text(json.dumps({"limits": limits}))

    assert submit(tmp_path, "--detach", "--manifest", str(fields), *options) == 0

    assert node.asked["task_submit"]["deadline_s"] == deadline_s


def test_a_detached_task_says_how_its_output_is_saved(node, tmp_path, capsys):
    assert submit(tmp_path, "--detach", "--output", "a b", "--output-dir", "new") == 0

    told = capsys.readouterr()
    assert told.out == "task-1\n"
    assert "task result task-1 --output 'a b' --output-dir new\n" in told.err


def test_files_that_were_not_saved_are_pointed_out(node, tmp_path, capsys):
    node.ending = {"result": {**IDS, "task": {**DONE, "files": {"a.txt": 3}}}}

    assert submit(tmp_path) == 0

    assert "task result task-1 --output-dir DIR\n" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("piped", "options", "is_told"),
    [(b"data", [], True), (b"", [], False), (b"data", ["--input", "-"], False)],
)
@pytest.mark.usefixtures("node")
def test_piped_input_is_not_dropped_in_silence(
    tmp_path, capsys, piped, options, is_told
):
    reading, writing = os.pipe()
    os.write(writing, piped)
    os.close(writing)
    with os.fdopen(reading) as pipe, pytest.MonkeyPatch.context() as patch:
        patch.setattr("sys.stdin", pipe)
        assert submit(tmp_path, "--detach", *options) == 0

    assert ("--input -" in capsys.readouterr().err) == is_told


def test_a_queued_task_says_so_once_without_a_terminal(node, tmp_path, capsys):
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


def test_tasks_are_listed_in_columns(node, tmp_path, capsys):
    begun = {"begun_unix_ns": 0}
    nothing = dict.fromkeys(("program", "executor", "price"))
    node.ending = {
        "result": {
            "tasks": [
                {"task_id": "task-2", "state": "queued", **nothing, **begun},
                {
                    "task_id": "task-1",
                    "state": "done",
                    "program": "words",
                    "executor": "12D3KooA",
                    "price": 1025,
                    **begun,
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
    assert capsys.readouterr().out.startswith("No tasks yet")


@pytest.mark.parametrize("command", ["try", "submit"])
def test_an_option_that_may_be_the_programs_is_told_where_to_stand(command, capsys):
    assert main(["task", command, "m.wasm", "--year", "2024"]) == 2
    errors = capsys.readouterr().err
    assert f"follow --, as in: zerostate task {command} MODULE -- --year" in errors


def result_of(tmp_path, stages):
    """Ask a node that tells `stages` all at once, as of a task that is over."""
    path = tmp_path / "control.sock"
    lines = [
        {"progress": {"stage": f"stage.{text}", "text": text, "data": data}}
        for text, data in stages
    ]

    async def answer(reader, writer):
        await reader.readline()
        for line in (*lines, {"result": {}}):
            writer.write(json.dumps(line).encode() + b"\n")
        writer.close()
        await writer.wait_closed()

    async def run():
        async with await asyncio.start_unix_server(answer, path):
            request = client.Request(path, as_json=True, details=True)
            await client.wait_for("task-1", request, client.OutputTargets(), wait_s=5)

    asyncio.run(run())


def test_the_stages_of_an_old_task_are_told_with_their_own_times(tmp_path, capsys):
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


def test_a_stage_without_a_time_is_told_when_it_comes(tmp_path, capsys):
    result_of(tmp_path, [("begun", None)])

    assert capsys.readouterr().err.endswith(" s  begun\n")
