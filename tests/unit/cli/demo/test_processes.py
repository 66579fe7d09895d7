"""Supervision of real child processes."""

import asyncio
import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from zerostate._base.failures import Failure, ReportedError
from zerostate.cli.demo.fork_server import run_fork_server
from zerostate.cli.demo.processes import (
    MAX_LOG_BYTES,
    TAIL_LINES,
    ProcessLog,
    ProcessSpec,
    Supervisor,
    child_environment,
    concurrently,
)
from zerostate.errors import ProcessError
from zerostate.payment.keys.keystore import PASSPHRASE_VARIABLE

FAKES = Path(__file__).parents[3] / "data" / "processes"


@pytest.fixture(autouse=True)
def _fake_modules(monkeypatch):
    monkeypatch.syspath_prepend(FAKES)


@pytest.fixture
def make_spec(tmp_path):
    def make(behaviour, *arguments, name="p", is_server=False):
        return ProcessSpec(
            name=name,
            program="fake_process",
            arguments=(behaviour, *arguments),
            log_path=tmp_path / f"{name}.log",
            is_server=is_server,
        )

    return make


def supervised(scenario, program="fake_process", **options):
    """Run `recording(supervisor)` and stop everything after it, as the demo does."""

    async def run(forks):
        supervisor = Supervisor(forks, **options)
        try:
            return await scenario(supervisor)
        finally:
            await supervisor.stop()

    with run_fork_server([program], dict(os.environ)) as forks:
        return asyncio.run(run(forks))


def is_running(pid):
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError:
        return False
    return state != "Z"


def test_process_starts_ready_and_exits_on_stop(make_spec, tmp_path):
    async def scenario(supervisor):
        process = await supervisor.start(make_spec("good", "--flag", "a b"))
        assert is_running(process.pid)
        return process

    process = supervised(scenario)

    assert process.ready["pid"] == process.pid
    assert process.ready["arguments"] == ["--flag", "a b"]
    assert process.exit_code == -signal.SIGTERM
    assert not is_running(process.pid)
    assert (tmp_path / "p.log").read_text() == "up and running\n"


def test_process_has_separate_process_group(make_spec):
    async def scenario(supervisor):
        process = await supervisor.start(make_spec("good"))
        return process.pid, os.getpgid(process.pid)

    pid, group = supervised(scenario)

    assert pid == group


def test_reported_startup_error_is_raised(make_spec):
    with pytest.raises(ReportedError) as caught:
        supervised(
            lambda supervisor: supervisor.start(make_spec("fails", name="stack"))
        )

    assert caught.value.reported == Failure("port_in_use", "stack: 4318 is taken")


def test_early_exit_error_includes_last_log_line(make_spec):
    with pytest.raises(
        ProcessError, match=r"with code 7 .* last log line: no disk left"
    ):
        supervised(lambda supervisor: supervisor.start(make_spec("dies")))


@pytest.mark.parametrize("load", [0, 10_000])
def test_start_timeout_names_an_overloaded_machine(load, make_spec, monkeypatch):
    monkeypatch.setattr(os, "getloadavg", lambda: (load, 0, 0))
    with pytest.raises(ProcessError) as caught:
        supervised(lambda owner: owner.start(make_spec("silent"), timeout_s=0.05))

    assert ("overloaded (load average 10000" in str(caught.value)) == bool(load)


def test_process_killed_during_its_start_is_reported_with_the_signal(make_spec):
    async def scenario(supervisor):
        supervisor.kill_now()
        await supervisor.start(make_spec("silent"))

    with pytest.raises(ProcessError, match=r"signal 9 .* lack of memory"):
        supervised(scenario)


def test_start_times_out_without_ready_line(make_spec):
    started = []

    async def scenario(supervisor):
        try:
            await supervisor.start(make_spec("silent"), timeout_s=0.2)
        finally:
            started.extend(supervisor.failed())

    with pytest.raises(ProcessError, match=r"not ready within 0\.2 s"):
        supervised(scenario)
    assert [is_running(process.pid) for process in started] == [False]


def test_invalid_ready_line_is_rejected(make_spec):
    with pytest.raises(ProcessError, match="expected a ready line, got 'hello'"):
        supervised(lambda supervisor: supervisor.start(make_spec("babbles")))


def test_verbose_process_is_not_blocked(make_spec):
    echoed = asyncio.Queue()

    async def scenario(supervisor):
        await supervisor.start(make_spec("chatty"))
        async with asyncio.timeout(20):
            while await echoed.get() != "[p] done talking":
                pass

    supervised(scenario, echo=echoed.put_nowait)


def test_process_ignoring_sigterm_is_killed(make_spec):
    async def scenario(supervisor):
        process = await supervisor.start(make_spec("stubborn"))
        # Like a second Ctrl-C, this skips the grace period.
        stopping = asyncio.create_task(supervisor.stop())
        await asyncio.sleep(0)
        supervisor.kill_now()
        await stopping
        return process

    assert supervised(scenario).exit_code == -signal.SIGKILL


def test_stopped_process_is_killed(make_spec):
    async def scenario(supervisor):
        process = await supervisor.start(make_spec("good"))
        process.signal_group(signal.SIGSTOP)
        supervisor.kill_now()
        return process

    assert supervised(scenario).exit_code == -signal.SIGKILL


def test_kill_reaches_whole_process_group(make_spec):
    async def scenario(supervisor):
        process = await supervisor.start(make_spec("family"))
        child = os.pidfd_open(process.ready["child"])
        supervisor.kill_now()
        return child

    child = supervised(scenario)
    try:
        assert wait_readable(child, 5)
    finally:
        os.close(child)


def test_servers_are_stopped_last(make_spec, tmp_path):
    order = tmp_path / "order"

    async def scenario(supervisor):
        def spec(name, *, is_server):
            return make_spec(
                "tells order", str(order), name, name=name, is_server=is_server
            )

        await concurrently(
            supervisor.start(process_spec)
            for process_spec in (
                spec("stack", is_server=True),
                spec("peer", is_server=False),
            )
        )

    supervised(scenario)

    assert order.read_text().split() == ["peer", "stack"]


def test_dead_process_is_listed_as_failed(make_spec):
    async def scenario(supervisor):
        process = await supervisor.start(make_spec("good"))
        assert supervisor.failed() == []
        os.kill(process.pid, signal.SIGKILL)
        assert await process.wait() == -signal.SIGKILL
        assert supervisor.failed() == [process]

    supervised(scenario)


def test_children_die_with_fork_server(make_spec):
    async def scenario(supervisor):
        process = await supervisor.start(make_spec("stubborn"))
        ended = os.pidfd_open(process.pid)
        stat = Path(f"/proc/{process.pid}/stat").read_text()  # noqa: ASYNC240  # no disk
        os.kill(int(stat.rpartition(")")[2].split()[1]), signal.SIGKILL)
        assert await process.wait() == -signal.SIGKILL
        with pytest.raises(ProcessError):
            await supervisor.start(make_spec("good"))
        return ended

    ended = supervised(scenario)
    try:
        assert wait_readable(ended, 5)
    finally:
        os.close(ended)


def test_cancelled_start_leaves_no_process(make_spec):
    left = []

    async def scenario(supervisor):
        start = asyncio.create_task(supervisor.start(make_spec("silent")))
        async with asyncio.timeout(5):
            while not supervisor.failed():  # noqa: ASYNC110  # there is no event for it
                await asyncio.sleep(0.001)
        left.extend(supervisor.failed())
        start.cancel()
        with pytest.raises(asyncio.CancelledError):
            await start

    supervised(scenario)

    assert [is_running(process.pid) for process in left] == [False]


def test_children_die_with_killed_parent(tmp_path):
    script = f"""
import asyncio, pathlib, sys
from zerostate.cli.demo.fork_server import run_fork_server
from zerostate.cli.demo.processes import ProcessSpec, Supervisor
async def main(forks):
    spec = ProcessSpec(name="p", program="fake_process", arguments=("stubborn",),
                       log_path=pathlib.Path({str(tmp_path / "p.log")!r}))
    process = await Supervisor(forks).start(spec)
    print(process.pid, flush=True)
    await asyncio.sleep(600)
sys.path.insert(0, {str(FAKES)!r})
with run_fork_server(["fake_process"], {{}}) as forks:
    asyncio.run(main(forks))
"""
    with subprocess.Popen(
        [sys.executable, "-c", script], stdout=subprocess.PIPE
    ) as parent:
        pid = int(parent.stdout.readline())
        child = os.pidfd_open(pid)
        try:
            parent.kill()
            parent.wait()
            assert wait_readable(child, 5)
        finally:
            os.close(child)


def wait_readable(pidfd, timeout_s):
    """A pidfd polls as readable once its process has ended."""
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(timeout_s * 1000))


def test_missing_program_module_is_reported(tmp_path):
    spec = ProcessSpec(
        name="p", program="zerostate.not_there", log_path=tmp_path / "p.log"
    )

    with pytest.raises(ProcessError, match="exited with code 1"):
        supervised(lambda supervisor: supervisor.start(spec), program=spec.program)


def test_child_environment_omits_otel_settings_and_passphrase():
    environ = child_environment(
        {
            "OTEL_SDK_DISABLED": "true",
            PASSPHRASE_VARIABLE: "secret",
            "PATH": "/bin",
            "https_proxy": "http://proxy",
        }
    )

    assert "OTEL_SDK_DISABLED" not in environ
    assert PASSPHRASE_VARIABLE not in environ
    assert environ["PATH"] == "/bin"
    assert environ["no_proxy"] == "127.0.0.1,localhost"


def test_stop_clients_leaves_servers_running(make_spec):
    async def scenario(supervisor):
        client = await supervisor.start(make_spec("good", name="client"))
        server = await supervisor.start(
            make_spec("good", name="server", is_server=True)
        )
        await supervisor.stop_clients()
        return client.exit_code, server.exit_code, is_running(server.pid), server

    client_code, server_code, server_ran, server = supervised(scenario)

    assert client_code == -signal.SIGTERM
    assert server_code is None
    assert server_ran
    assert server.exit_code == -signal.SIGTERM


def test_log_stores_bytes_and_tail_returns_last_lines(tmp_path):
    log = ProcessLog("p", tmp_path / "p.log")
    for number in range(30):
        log.feed(b"line %d\n" % number)
    log.feed(b"half a li")
    log.feed(b"ne")
    log.close()

    assert (tmp_path / "p.log").read_bytes().endswith(b"line 29\nhalf a line")
    assert len(log.tail()) == TAIL_LINES
    assert log.tail()[-2:] == ["line 29", "half a line"]


def test_log_echo_is_prefixed_and_escaped(tmp_path):
    echoed = []
    log = ProcessLog("executor", tmp_path / "p.log", echo=echoed.append)

    log.feed(b"\x1b[2Jhello\nwor")
    log.feed(b"ld\n")
    log.close()

    assert echoed == ["[executor] \\x1b[2Jhello", "[executor] world"]


def test_log_size_is_limited(tmp_path):
    log = ProcessLog("p", tmp_path / "p.log")
    chunk = b"x" * (1 << 20)
    for _ in range(9):
        log.feed(chunk)
    log.close()

    assert (tmp_path / "p.log").stat().st_size == MAX_LOG_BYTES
    assert log.dropped_bytes == 9 * len(chunk) - MAX_LOG_BYTES
    assert sum(map(len, log.tail())) < 100_000
