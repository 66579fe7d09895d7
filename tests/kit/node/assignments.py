"""Harness for task assignment, in virtual time."""

from contextlib import asynccontextmanager

from kit.guild.world import id_of, identity_of, open_guild_world
from zerostate.errors import (
    NotAMemberError,
)
from zerostate.execution.manifest import Manifest, PriceTerms
from zerostate.ids import new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.submission import TaskFiles
from zerostate.node.task.assignment import (
    Assignments,
)
from zerostate.node.task.bids import Bid, BidRanking, BidTerms
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.report import TaskReport
from zerostate.node.tracing import NodeTracer, TaskSpanRecorder

EXECUTORS = {"a": {}, **{name: {"capabilities": ("wasm", "seed-2")} for name in "bcde"}}
FILES = TaskFiles(
    b"module",
    b"input",
    Manifest(
        name="task",
        version="1",
        module_sha256="0" * 64,
        price=PriceTerms(base=100, per_gigafuel=1000, max_total=10_100),
    ),
)
NO_RESPONSE_S = 4.0
"""Two seconds for gossip, plus two for the direct stream."""


def parts_of(world, **overrides):
    """Return the dependencies of requester "a" in a guild world, with `overrides` applied."""
    defaults = {
        "peers": world.peers["a"],
        "guilds": world.guilds["a"],
        "identity": identity_of("a"),
        "clock": world.clock,
    }
    absent = dict.fromkeys(("payments", "debts", "history", "archive", "pending"))
    return RequesterContext(
        **{
            **absent,
            **defaults,
            "tracer": NodeTracer(world.recorder.provider),
            **overrides,
        }
    )


class Funds:
    """Payments that can reach every executor, except those with an error in `errors`."""

    address = "0xa11ce"

    def __init__(self):
        self.errors = {}

    async def require_means(self, executor, _manifest):
        if executor in self.errors:
            raise self.errors[executor]


class EmptyPendingStore:
    """A pending task store that is always empty."""

    def get(self, _task_id):
        return None


class AssignmentHarness:
    """A requester and four executors with scripted behaviour."""

    def __init__(self, world, guild_id, pending):
        self.world = world
        self.guild_id = guild_id
        self.history = ExecutorHistory()
        self.tracer = NodeTracer(world.recorder.provider)
        self.stages = []
        self.requests = {}
        parts = parts_of(world, history=self.history, pending=pending)
        self.assignments = Assignments(parts, self.too_late)
        for name in "bcde":
            self.does(name, self.nothing)

    async def too_late(self, _result, _author):
        """Reject all late results."""
        raise NotAMemberError("too late")

    def does(self, name, act):
        """Make a peer call ``act(name, task_id)`` for each request."""
        received = self.requests[name] = []

        async def on_request(_guild_id, message):
            request = pb.TaskRequest.FromString(message.body)
            received.append(request)
            await act(name, request.task_id)

        self.world.guilds[name].on_message("task_request", on_request)

    async def nothing(self, name, task_id):
        """Ignore the request."""

    async def accept(self, name, task_id):
        """Accept the task without sending a result."""
        body = pb.TaskAccept(task_id=task_id).SerializeToString()
        reply = await self.world.peers[name].request(id_of("a"), "task_accept", body)
        return pb.TaskInput.FromString(reply)

    async def finish(self, name, task_id, outcome="executor_busy", **fields):
        """Send a result, with or without having accepted."""
        result = pb.TaskResult(
            task_id=task_id, outcome=outcome, message="so it is", **fields
        )
        body = result.SerializeToString()
        await self.world.peers[name].request(id_of("a"), "task_result", body)

    async def assign(self, *names, expires_ns=None, task_id=None):
        """Assign a task to the bidders `names`, in order of preference."""
        bids = tuple(
            Bid(
                id_of(name),
                BidTerms(5, 7, 75),
                ("wasm", "seed-2"),
                expires_ns=expires_ns,
            )
            for name in names
        )
        self.report = TaskReport(task_id or new_task_id())

        async def progress(stage, text, data=None):
            self.stages.append((stage, text))

        with self.tracer.trace_task(self.report.task_id) as span:
            return await self.assignments.assign(
                self.guild_id,
                FILES,
                BidRanking(bids, {}),
                report=self.report,
                notes=TaskSpanRecorder(span),
                progress=progress,
            )

    @property
    def root(self):
        return self.world.recorder.named("task.run")


@asynccontextmanager
async def open_assignments(pending=None):
    async with open_guild_world(EXECUTORS, heartbeat_interval_s=1000) as world:
        guild_id = await world.form()
        world.recorder.clear()
        yield AssignmentHarness(world, guild_id, pending or EmptyPendingStore())
