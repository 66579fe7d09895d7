"""The commands of the tutorials, executed on free ports and compared with the output shown."""

import glob
import json
import re
import shlex
import time
from contextlib import ExitStack
from functools import partial
from itertools import pairwise

import pytest

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.closed_port import UNREACHABLE_ADDRESS
from kit.processes.nodes import RUN, WAIT_S, ready_line, running, zerostate
from kit.processes.stack import StackProcess

pytestmark = pytest.mark.e2e


@pytest.fixture
def stack(tmp_path):
    with StackProcess(tmp_path / "stack") as stack:
        yield stack.ready


def steps(page):
    """Return the arguments and output of each command that `page` shows with its output."""
    return [
        (shlex.split(command.text)[1:], shown.text)
        for command, shown in pairwise(blocks(ROOT / "docs" / page))
        if (command.language, shown.language) == ("sh", "text")
    ]


def missing_lines(shown, output):
    """Return the lines of `shown` that `output` lacks; an ellipsis matches any text."""
    patterns = {
        line: ".*".join(map(re.escape, line.split("…"))) for line in shown.splitlines()
    }
    return [
        line
        for line, pattern in patterns.items()
        if not re.search(f"^{pattern}$", output, re.MULTILINE)
    ]


def test_incident_tutorial_works_outside_the_checkout(stack, tmp_path):
    commands = steps("start/tutorial.md")

    assert len(commands) == 5
    for words, shown in commands:
        code, output, errors = zerostate(
            *words, cwd=tmp_path, ZEROSTATE_URL=stack["ui"]
        )
        assert (code, errors) == (0, "")
        assert missing_lines(shown, output) == [], output

    # A second import changes nothing.
    (load, _), _, (show, _), *_ = commands
    run = partial(zerostate, cwd=tmp_path, ZEROSTATE_URL=stack["ui"])
    before = run(*show)
    code, output, errors = run(*load)
    assert (code, output) == (2, "")
    assert "already has the example" in errors
    assert run(*show) == before


@pytest.mark.parametrize("words", [(), ("--example", "spans.json")])
def test_import_needs_either_files_or_the_example(words, tmp_path):
    code, _, errors = zerostate(
        "trace",
        "import",
        *words,
        "--url",
        f"http://{UNREACHABLE_ADDRESS}",
        cwd=tmp_path,
    )

    assert code == 2
    assert "either FILE or --example" in errors


def test_job_tutorial_runs_on_three_peers(stack, tmp_path):
    page = "network/tutorial.md"
    requester, worker = (
        b.text for b in blocks(ROOT / "docs" / page) if b.language == "json"
    )
    # The last step is the demo, which has its own test.
    peers, job, show, verify, _ = steps(page)
    (tmp_path / "examples").symlink_to(ROOT / "examples")

    def start(settings, **changes):
        config = json.loads(settings) | changes | {"otlp_endpoint": stack["otlp_http"]}
        name = f"{config['service_name']}.json"
        (tmp_path / name).write_text(json.dumps(config))
        return nodes.enter_context(running(*RUN, name, "--json", cwd=tmp_path))

    def run(step, trace_id="", *, attempts_s=WAIT_S):
        """Repeat a command, as the reader would, until it prints what the page shows."""
        words, shown = step
        arguments = [
            path.replace("TRACE_ID", trace_id)
            for word in words
            for path in sorted(glob.glob(word, root_dir=tmp_path)) or [word]  # noqa: PTH207  # as in a shell
        ]
        deadline = time.monotonic() + attempts_s
        while True:
            code, output, errors = zerostate(
                *arguments, cwd=tmp_path, ZEROSTATE_URL=stack["ui"]
            )
            missing = missing_lines(shown, output)
            if code == 0 and not missing:
                return output
            assert time.monotonic() < deadline, (missing, output, errors)
            time.sleep(0.5)  # another process cannot use a fake clock

    with ExitStack() as nodes:
        first = start(requester, listen=["/ip4/127.0.0.1/tcp/0"])
        addresses = ready_line(first)["addresses"]
        executors = [
            start(worker.replace("executor-1", name), bootstrap=addresses)
            for name in ("executor-1", "executor-2")
        ]
        for executor in executors:
            ready_line(executor)
        run(peers)
        trace_id = run(job, attempts_s=0).split()[-1]
        run(show, trace_id)
        run(verify, trace_id)

    text = (ROOT / "examples/tasks/loop.wat").read_bytes()
    counts = text.count(b"\n"), len(text.split()), len(text)
    assert (tmp_path / "counts/loop.wat").read_text().split() == list(map(str, counts))
