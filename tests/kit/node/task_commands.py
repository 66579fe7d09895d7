"""Harness for `TaskCommands` with a fake requester and archive."""

import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

import trio

from zerostate.node.control.tasks import TaskCommands
from zerostate.node.task.queue import TaskQueue
from zerostate.testing import FakeClock

TRACE = "ab" * 16
TASK = {"module_path": "/m", "input_path": "/i", "deadline_s": 5}


class FakeRequester:
    """Reports `stages` stages for each task, then finishes it as `ending` specifies."""

    def __init__(self):
        self.submissions = []
        self.reports = []
        self.takes_s = 1
        self.ending = None
        self.outcome = None
        self.stages = 2
        self.is_recorded = True
        self.queue = TaskQueue(lambda: False)
        self.moving = None

    def transfer(self, task_id):
        return self.moving

    async def run(self, submission, progress, report, keep):
        self.submissions.append(submission)
        self.reports.append(report)
        report.trace_id, report.is_recorded = TRACE, self.is_recorded
        for number in range(self.stages):
            await progress(f"stage.{number}", f"text {number}", {"n": number})
            await trio.sleep(self.takes_s / self.stages)
        match self.ending:
            case Exception() as bug:
                raise bug
            case (code, message):
                report.error_code, report.error_message = code, message
                report.outcome = self.outcome
            case None:
                report.outcome, report.output = "ok", b"out"
        await keep(report)
        return report

    def cancel(self, task_id): ...

    async def forget(self, task_id): ...


class FakeArchive:
    """In-memory archive, because disk I/O does not mix with a virtual clock."""

    def __init__(self):
        self.records = {}
        self.is_full = False

    async def add(self, task_id, name, data):
        assert name == "record"
        if self.is_full:
            return False
        self.records[task_id] = data
        return True

    async def read(self, task_id, name):
        assert name == "record"
        return self.records.get(task_id)

    async def newest(self, limit, _executors):
        return list(reversed(self.records))[:limit]


class TaskCommandsHarness:
    """Calls the task commands as the control server does."""

    def __init__(self, nursery):
        self.requester = FakeRequester()
        self.archive = FakeArchive()
        self.clock = FakeClock()
        self.nursery = nursery
        self.executing = None
        self.account = SimpleNamespace(warnings=tuple)
        self.restart()

    def restart(self):
        """Simulate a restart, retaining only the archive."""
        self.commands = TaskCommands(
            self,  # as the layers: requester, archive and clock
            self.nursery,
            trace_url="http://page/{}".format,
            max_cached=2,
        )
        self.updates = []

    async def progress(self, stage, text, data=None):
        self.updates.append((stage, text, data))

    async def call(self, method, **params):
        response = await self.commands.methods()[method](params, self.progress)
        return json.loads(json.dumps(response))

    async def submit(self):
        return (await self.call("task_submit", **TASK))["task_id"]


@asynccontextmanager
async def open_commands():
    async with trio.open_nursery() as nursery:
        yield TaskCommandsHarness(nursery)
        nursery.cancel_scope.cancel()
