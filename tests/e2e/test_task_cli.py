"""``zerostate task`` against running nodes, following the guides in docs/network."""

import hashlib
import json
import re
import shlex

import pytest

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.closed_port import UNREACHABLE_ADDRESS
from kit.processes.nodes import (
    RUN,
    end,
    poll_until_status,
    ready_line,
    running,
    zerostate,
)

pytestmark = pytest.mark.e2e

TASK_ID = "task-[0-9a-f]{32}"
UI_URL = f"http://{UNREACHABLE_ADDRESS}"
INPUT = b"one two three\n"
SHA256, TRAP = "examples/tasks/sha256.wasm", "examples/tasks/trap.wasm"


def documented_commands():
    """Return the argument lists of the documented commands, in order."""
    text = "".join(
        block.text + "\n"
        for page in ("tasks.md", "verify.md")
        for block in blocks(ROOT / "docs" / "network" / page)
        if block.language == "sh"
        and "zerostate task" in block.text
        and "--spot-check" not in block.text
    )
    lines = text.replace("\\\n", " ").splitlines()
    words = [shlex.split(line) for line in lines]
    return [command[1:] for command in words if command and command[0] != "export"]


def on_requester(*words, cwd):
    """Run a command against the requester; return its exit code, stdout and stderr."""
    return zerostate(*words, cwd=cwd, ZEROSTATE_NODE="requester-data")


def write_config(directory, name, **settings):
    local = {"ops_listen": "127.0.0.1:0", "otlp_endpoint": UNREACHABLE_ADDRESS}
    path = directory / f"{name}.json"
    identity = {"service_name": name, "data_dir": f"{name}-data"}
    path.write_text(json.dumps(identity | local | settings))
    return path


@pytest.fixture(scope="module")
def peers(tmp_path_factory):
    """Run the requester and the executor, and yield their working directory."""
    directory = tmp_path_factory.mktemp("tasks")
    (directory / "examples").symlink_to(ROOT / "examples")
    (directory / "README.md").write_bytes(INPUT)
    requester = write_config(directory, "requester", jaeger_ui=UI_URL)
    with running(*RUN, requester.name, "--json", cwd=directory) as first:
        addresses = ready_line(first)["addresses"]
        executor = write_config(
            directory, "executor", bootstrap=addresses, capabilities=["wasm"]
        )
        with running(*RUN, executor.name, "--json", cwd=directory) as second:
            poll_until_status(ready_line(second)["ops"], "/readyz", 200)
            yield directory
            assert end(second)[0] == 0
        assert end(first)[0] == 0


def test_documented_commands_work(peers):
    submit, detached, listed, status, result, with_files, cancel, verify = (
        documented_commands()
    )
    code, output, errors = on_requester(*submit, cwd=peers)
    assert code == 0, errors
    assert re.fullmatch(
        rf"{TASK_ID}  done\nprogram  word_count in .*\noutput   1 3 14\nprice    .*, paid\n"
        rf"check    confirmed by re-execution\nView it at {UI_URL}/trace/.*\n",
        output,
    )
    assert "3" in (peers / "counted.txt").read_text().split()

    code, output, errors = on_requester(*detached, cwd=peers)
    assert code == 0
    assert re.fullmatch(f"Follow it at {UI_URL}/trace/[0-9a-f]{{32}}\n", errors)
    task_id = re.fullmatch(f"({TASK_ID})\n", output)[1]
    status, result, verify = (
        [re.sub(TASK_ID, task_id, word) for word in words]
        for words in (status, result, verify)
    )
    code, output, errors = on_requester(*result, cwd=peers)
    assert code == 0, errors
    digest = hashlib.sha256(INPUT).hexdigest()
    assert (peers / "hash.txt").read_text() == digest
    code, output, errors = on_requester(*listed, cwd=peers)
    assert output.splitlines()[1].split()[:3] == [task_id, "done", "sha256"]
    code, output, errors = on_requester(*status, cwd=peers)
    assert (code, output.splitlines()[0]) == (0, f"{task_id}  done")
    assert "receipt verified" in output

    code, output, errors = on_requester(*verify, cwd=peers)
    assert code == 0, errors
    assert "The receipt is confirmed by re-execution." in output.splitlines()
    beside = (
        "Checked against files in the same directory: manifest, module, input, output."
    )
    assert beside in output.splitlines()

    (peers / "data").mkdir()
    (peers / "report.wasm").symlink_to(ROOT / "examples/tasks/word_count.wasm")
    for name in ("prices.csv", "data/2023.csv"):
        (peers / name).write_text("apple,3\n")
    code, output, errors = on_requester(*with_files, cwd=peers)
    assert code == 0, errors
    assert (peers / "report").is_dir()

    loop = ["task", "submit", "examples/tasks/loop.wasm", "--input", "README.md"]
    task_id = on_requester(*loop, "--detach", cwd=peers)[1].strip()
    words = [re.sub(TASK_ID, task_id, word) for word in cancel]
    code, output, errors = on_requester(*words, cwd=peers)
    assert (code, output) == (0, f"{task_id}  cancelled\n"), errors


def test_verify_with_other_input_exits_4(peers):
    words = ["--input", "README.md", "--json"]
    report = json.loads(on_requester("task", "submit", SHA256, *words, cwd=peers)[1])
    archived = report["task"]["kept_in"]
    (peers / "other.txt").write_bytes(b"another input")

    code, output, _ = on_requester(
        *("task", "verify", f"{archived}/receipt", "--input", "other.txt"), cwd=peers
    )

    assert code == 4
    assert "input_sha256: " in output
    assert "not proven" not in output.lower()


def test_submit_json_prints_one_object(peers):
    code, output, errors = on_requester(
        "task", "submit", SHA256, "--input", "README.md", "--json", cwd=peers
    )
    assert code == 0, errors
    report = json.loads(output)
    assert report["task"]["outcome"] == "ok"
    assert report["trace_url"] == f"{UI_URL}/trace/{report['receipt']['trace_id']}"
    assert report["receipt"]["verified"]
    assert report["payment"]["amount"] == report["receipt"]["price"] > 0


def test_failed_task_exits_1_with_verifiable_receipt(peers):
    code, output, errors = on_requester(
        "task", "submit", TRAP, "--input", "README.md", "--json", cwd=peers
    )
    report = json.loads(output)

    assert code == 1
    assert report["error"]["code"] == report["task"]["outcome"] == "trap"
    assert "error: " in errors
    archived = report["task"]["kept_in"]
    code, output, _ = on_requester("task", "verify", f"{archived}/receipt", cwd=peers)
    assert code == 0
    assert "confirmed by re-execution" in output


@pytest.mark.slow
def test_billed_failure_shows_payment_and_verifies(peers):
    price = {"base": 10, "per_gigafuel": 5, "max_total": 1000}
    manifest = {"price": price | {"on_failure": {"trap": "metered"}}}
    (peers / "pays.json").write_text(json.dumps(manifest))
    words = ["--input", "README.md", "--manifest", "pays.json", "--details"]
    code, output, errors = on_requester("task", "submit", TRAP, *words, cwd=peers)
    task_id = re.search(TASK_ID, output)[0]

    assert code == 1
    assert "the receipt proves how it failed" in errors
    # A trap is billed for the whole fuel limit, ten gigafuel by default.
    assert "Payment (verified)" in output
    assert re.search(r"^  amount +60$", output, re.MULTILINE)
    _, output, _ = on_requester("task", "status", task_id, cwd=peers)
    assert "paid 60" in output
    assert "trap: " in output
    (peers / "elsewhere").mkdir()
    for name in ("receipt", "manifest"):
        archived = peers / "requester-data" / "tasks" / task_id / name
        (peers / "elsewhere" / name).write_bytes(archived.read_bytes())
    words = ["task", "verify", "elsewhere/receipt"]
    code, output, _ = on_requester(*words, cwd=peers)
    assert (code, "Rerun skipped: --module" in output) == (0, True)
    rerun = ["--module", TRAP, "--input", "README.md", "--rerun"]
    code, output, _ = on_requester(*words, *rerun, cwd=peers)
    assert code == 0, output
    assert "confirmed by re-execution" in output


def test_submit_applies_manifest_file(peers):
    (peers / "fields.json").write_text('{"limits": {"fuel": 1000}}')
    words = ["--input", "README.md", "--manifest", "fields.json", "--json"]
    code, output, _ = on_requester("task", "submit", SHA256, *words, cwd=peers)

    assert (code, json.loads(output)["error"]["code"]) == (1, "out_of_fuel")


UNKNOWN = "task-" + "0" * 32


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["status", UNKNOWN], "task_not_found", f"task {UNKNOWN} not found"),
        (["result", UNKNOWN], "task_not_found", f"task {UNKNOWN} not found"),
        (["status", "mine"], "invalid_query", "task_id: not a task id: 'mine'"),
        (
            ["submit", "none.wasm", "--input", "README.md"],
            "input_file",
            "none.wasm: No such file",
        ),
        (
            ["submit", SHA256, "--input", "README.md", "--manifest", "README.md"],
            "config",
            "--manifest: README.md: not JSON",
        ),
        (
            ["submit", SHA256, "--input", "README.md", "--deadline", "1e9"],
            "invalid_query",
            "deadline_s: must be > 0 and <= 172800.0, got 1000000000.0",
        ),
    ],
)
def test_invalid_request_exits_2(peers, words, code, message):
    exit_code, output, errors = on_requester("task", *words, "--json", cwd=peers)

    assert exit_code == 2
    assert json.loads(output)["error"]["code"] == code
    assert message in json.loads(output)["error"]["message"]
    assert "error: " in errors


def test_task_result_survives_node_kill(tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    (tmp_path / "README.md").write_bytes(INPUT)
    requester = write_config(tmp_path, "requester")
    with running(*RUN, requester.name, "--json", cwd=tmp_path) as first:
        executor = write_config(
            tmp_path,
            "executor",
            bootstrap=ready_line(first)["addresses"],
            capabilities=["wasm"],
        )
        with running(*RUN, executor.name, "--json", cwd=tmp_path) as second:
            poll_until_status(ready_line(second)["ops"], "/readyz", 200)
            words = ["task", "submit", SHA256, "--input", "README.md", "--json"]
            submitted = json.loads(on_requester(*words, cwd=tmp_path)[1])
        first.kill()
    task_id = submitted["task"]["id"]
    with running(*RUN, requester.name, "--json", cwd=tmp_path) as again:
        ready_line(again)
        _, status, errors = on_requester("task", "status", task_id, cwd=tmp_path)
        assert status.splitlines()[0] == f"{task_id}  done", errors
        assert f"paid {submitted['payment']['amount']}" in status
        result_args = ["task", "result", task_id, "--json", "--output", "hash.txt"]
        code, output, errors = on_requester(*result_args, cwd=tmp_path)
        assert code == 0, errors
        assert json.loads(output) == submitted
        digest = hashlib.sha256(INPUT).hexdigest()
        assert (tmp_path / "hash.txt").read_text() == digest
