"""The signals and the closed outputs that stop a job."""

import asyncio
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from zerostate.cli.task.termination import run_until_stopped


@contextmanager
def handled_by(number, handler):
    previous = signal.signal(number, handler)
    try:
        yield
    finally:
        signal.signal(number, previous)


@contextmanager
def without_reader(descriptor, open_pair):
    saved, (reader, writer) = os.dup(descriptor), open_pair()
    os.dup2(writer, descriptor)
    os.close(reader)
    os.close(writer)
    try:
        yield
    finally:
        os.dup2(saved, descriptor)
        os.close(saved)


async def run_other_tasks():
    for _ in range(10):
        await asyncio.sleep(0)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_repeated_signal_cancels_the_work_but_not_its_clean_up(number):
    steps = []

    async def work():
        try:
            signal.raise_signal(number)
            await run_other_tasks()
        finally:
            signal.raise_signal(number)
            await run_other_tasks()
            steps.append("cleaned up")

    with handled_by(number, signal.default_int_handler):
        failure = run_until_stopped(work())
        assert signal.getsignal(number) is signal.default_int_handler

    assert (failure.code, steps) == ("terminated", ["cleaned up"])


@pytest.mark.parametrize("open_pair", [os.pipe, os.openpty])
@pytest.mark.parametrize("descriptor", [1, 2])
def test_closed_output_cancels_the_work_and_is_discarded(descriptor, open_pair):
    with (
        handled_by(signal.SIGHUP, signal.SIG_DFL),
        without_reader(descriptor, open_pair),
    ):
        failure = run_until_stopped(run_other_tasks())
        os.write(descriptor, b"summary")

    assert failure.code == "terminated"


def test_work_under_nohup_survives_its_terminal():
    async def work():
        signal.raise_signal(signal.SIGHUP)
        await run_other_tasks()

    with handled_by(signal.SIGHUP, signal.SIG_IGN), without_reader(2, os.openpty):
        assert run_until_stopped(work()) is None


def test_work_runs_outside_the_main_thread():
    with ThreadPoolExecutor() as pool:
        assert pool.submit(run_until_stopped, run_other_tasks()).result() is None
