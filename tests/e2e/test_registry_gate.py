"""Conformance of the telemetry from successful and failing tasks to the registry."""

import re
from collections import defaultdict

import pytest
import trio
from trio.testing import MockClock

from kit.node.gate_bids import BIDDERS, bids_scenario
from kit.node.gate_channels import channels_scenario, open_world_on_chain
from kit.node.gate_dht import dht_scenario
from kit.node.gate_guild import guild_scenario
from kit.node.gate_health import health_scenario
from kit.node.gate_messages import messages_scenario
from kit.node.gate_relay import relay_scenario
from kit.node.printing_modules import PRINTS_AND_LOOPS, PRINTS_AND_TRAPS, writing_stderr
from kit.node.reruns import rerun
from kit.node.returned_spans import open_separate_world
from kit.node.task_world import IDENTITIES, KNOWN, TASKS, open_world
from kit.semconv_source import registry
from unit.node.task.test_availability import _network
from zerostate.cli.tracing import DoctorTracer
from zerostate.errors import ExitCodeError
from zerostate.execution.examples import sha256_module
from zerostate.execution.runner import TaskRunner
from zerostate.guild.context import topic_of
from zerostate.node.app import _telemetry_config
from zerostate.node.config import NodeConfig
from zerostate.node.submission import JobPart
from zerostate.node.task.availability import BUSY_STALL_S
from zerostate.node.task.executor_selection import WANTED
from zerostate.node.task.queue import MAX_SEARCHING
from zerostate.node.tracing import NodeTracer
from zerostate.p2p.types import REGISTERED_TYPES, TASK_CANCEL, TASK_SPANS
from zerostate.semconv import attributes as attr
from zerostate.telemetry import TraceCarrier

pytestmark = pytest.mark.timeout(300)

STATUS_ATTRIBUTES = {attr.ERROR_TYPE, attr.CANCELLED}
"""Attributes that any span may carry but that are not required of each."""

NOT_SEEN = {
    # Attribute: reason why no scenario emits it.
    "exception.escaped": "only OpenTelemetry's SDK writes it, which deprecates it",
}

ENDLESS = {"limits": {"fuel": 10**14, "wall_s": 1.5}}
"""Limits under which only the wall time limit ends a task."""

CROSS_CHECKING = {"requester": {"spot_check_ratio": 1, "spot_check_by": "executor"}}


async def task_outcomes_scenario(world):
    outcomes = [
        await world.run(sha256_module()),
        await world.run((TASKS / "trap.wasm").read_bytes()),
        await world.run((TASKS / "exit_code.wasm").read_bytes()),
        await world.run(PRINTS_AND_TRAPS),
        await world.run(b"no module"),
        await world.run(sha256_module(), manifest={"limits": {"fuel": 1000}}),
        await world.run(
            (TASKS / "loop.wasm").read_bytes(), manifest={"limits": {"fuel": 10**6}}
        ),
        await world.run((TASKS / "output_flood.wasm").read_bytes()),
        await world.run((TASKS / "memory_bomb.wasm").read_bytes()),
        await world.run(PRINTS_AND_LOOPS, manifest=ENDLESS),
        await world.run(sha256_module(), manifest={"module_sha256": "0" * 64}),
        await world.run(sha256_module(), input_path=world.directory / "missing"),
    ]
    assert [report.error_code for report in outcomes] == [
        None,
        "trap",
        "exit_code",
        "trap",
        "invalid_module",
        "out_of_fuel",
        "out_of_fuel",
        "output_limit",
        "memory_limit",
        "deadline",
        "manifest",
        "input_file",
    ]


async def program_scenario(world):
    """Mark a phase, and exceed the limits on log lines and on one write."""
    module = writing_stderr("::group::parse\n", "row\n" * 101, "x" * 70_000)
    assert (await world.run(module)).error_code is None


async def starvation_scenario(world):
    async def starved(_cpu_s):
        return 0.1

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("zerostate.execution.modules.wait_until_starved", starved)
        report = await world.run(writing_stderr("not compiled yet"))
    assert report.error_code is None


async def queue_scenario(world):
    async with trio.open_nursery() as nursery:
        for _ in range(MAX_SEARCHING + 1):
            nursery.start_soon(world.run, sha256_module())


async def polling_scenario(world):
    """Form a guild without tracing, like a task that has been declined repeatedly."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("zerostate.node.task.executor_selection.MAX_TRACED_WAITS", 0)
        report = await world.run(sha256_module())
    assert report.error_code is None


async def rerun_scenario(world):
    await rerun(world, await world.run(sha256_module()))


async def cross_check_scenario(world):
    report = await world.run(sha256_module())
    assert (report.spot_check, len(report.checks)) == ("confirmed", 1)


async def false_failure_scenario(world):
    """Let the first executor report a failure that the second does not reproduce."""
    with pytest.MonkeyPatch.context() as patch:

        async def fail_once(*_arguments):
            patch.undo()
            raise ExitCodeError("exit code 1")

        patch.setattr(TaskRunner, "_run", fail_once)
        report = await world.run(sha256_module())
    assert (report.error_code, len(report.unreproduced)) == (None, 1)


async def member_trust_scenario(world):
    report = await world.run(sha256_module())
    assert report.error_code is None
    requester, member = world.layers["requester"], world.layers["member"]
    guild = await requester.guilds.create(wanted=WANTED, members=2)
    with trio.fail_after(10):
        await until(lambda: member.guilds.is_member_of_a_guild(requester.peers.peer_id))
        await requester.peers.publish(
            topic_of(guild.guild_id),
            "task_request",
            b"not a task, and overheard by the member",
            to=world.layers["executor"].peers.peer_id,
        )
        await until(
            lambda: any(
                link.attributes[attr.LINK_TRUST] == "member"
                for span in world.recorders["member"].spans
                for link in span.links
            )
        )


async def until(condition):
    while not condition():  # noqa: ASYNC110  # no event to wait on
        await trio.sleep(0.01)


async def cancellation_scenario(world, **fields):
    with trio.CancelScope() as scope:

        async def cancel_on_accept(stage, text, data=None):
            if stage == "task.accepted":
                scope.cancel()

        world.progress = cancel_on_accept
        await world.run((TASKS / "loop.wasm").read_bytes(), **fields)
    assert scope.cancelled_caught


async def job_scenario(world):
    """Run a job in which one task completes and the other is cancelled while running."""
    tracer = NodeTracer(world.recorders["requester"].provider)
    limits = {"inputs": 2, "budget": 1000}
    with tracer.trace_job("job", "module", TraceCarrier.inject(), limits) as record_end:
        headers = TraceCarrier.inject().headers()
        report = await world.run(
            sha256_module(), job=JobPart("job", "first"), trace_headers=headers
        )
        assert report.error_code is None
        with tracer.trace_call(TraceCarrier.inject()) as record_outcome:
            record_outcome("")
        await cancellation_scenario(
            world,
            job=JobPart("job", "second", is_budget_limited=True),
            trace_headers=headers,
            manifest={"limits": {"fuel": 10**11}},
        )
        totals = {"completed": 1, "failed": 0, "cost": report.payment.amount}
        record_end({**totals, "suspect_outputs": 1}, "", report.executor)
    with trio.fail_after(10):
        await until(
            lambda: any(
                span.attributes.get(attr.MESSAGE_TYPE) == TASK_CANCEL
                for span in world.recorders["requester"].spans
            )
        )


async def availability_scenario(world):
    """Lose an executor that has run a task, and let it announce its shutdown."""
    requester, executor = (
        world.layers[name].peers for name in ("requester", "executor")
    )
    assert (await world.run(sha256_module())).error_code is None
    await requester.disconnect(executor.peer_id)
    recorder = world.recorders["requester"]
    with trio.fail_after(10):
        await until(
            lambda: any(e.name == "task.executor.check" for e in recorder.spans)
        )
    await executor.connect(requester.addresses[0])
    await executor.request(requester.peer_id, "task_bid", b"")


async def stalled_group_spans():
    """Return the checks of a group's member whose tasks wait for minutes of virtual time."""
    async with _network(is_busy=False) as network:
        network.wait_reasons = ["all executors are busy"]
        await trio.sleep(BUSY_STALL_S + 5)
    return [e for e in network.requester.recorder.spans if e.name.endswith(".check")]


async def duplicate_scenario(world):
    """Check and reconnect a named peer whose identity is reported as duplicated."""
    requester, member = (world.layers[name].peers for name in ("requester", "member"))
    requester.health.set_duplicated(frozenset({member.peer_id}))
    await requester.health.check(member.peer_id)
    await requester.disconnect(member.peer_id)
    await requester.connect(member.addresses[0])


async def doctor_scenario(world):
    with DoctorTracer(world.recorders["member"].provider).trace_test():
        """The span needs no content."""


async def run_scenarios(directory):
    """Return the spans of all scenarios."""
    spans = []
    for name, settings, scenarios in (
        ("availability", {}, (availability_scenario, duplicate_scenario)),
        (
            "trusted",
            {"requester": {"heartbeat_interval_s": 1.0, "health_interval_s": 2.0}},
            (
                task_outcomes_scenario,
                program_scenario,
                starvation_scenario,
                queue_scenario,
                rerun_scenario,
                guild_scenario,
                doctor_scenario,
                health_scenario,
                messages_scenario,
                relay_scenario,
                dht_scenario,
            ),
        ),
        ("bidding", BIDDERS, (bids_scenario,)),
        ("unreproduced", BIDDERS, (false_failure_scenario,)),
        ("checked", BIDDERS | CROSS_CHECKING, (cross_check_scenario,)),
        ("jobs", {}, (polling_scenario, job_scenario)),
        # Cancellation comes last, because the task keeps running on the executor.
        (
            "strange",
            {"member": {"known": KNOWN[:0]}},
            (member_trust_scenario, cancellation_scenario),
        ),
    ):
        world_dir = directory / name
        world_dir.mkdir()
        async with open_world(world_dir, **settings) as world:
            roster = {each.peers.peer_id: key for key, each in world.layers.items()}
            world.layers["requester"].spans.peer_names.members = roster.copy
            for scenario in scenarios:
                await scenario(world)
        spans += world.all_spans()
    world_dir = directory / "unshared"
    world_dir.mkdir()
    unshared = {name: {"share_spans": "none"} for name in ("executor", "member")}
    async with open_separate_world(world_dir, **unshared) as world:
        await world.run(sha256_module())
    spans += world.recorders["requester"].queue
    world_dir = directory / "chain"
    world_dir.mkdir()
    async with open_world_on_chain(world_dir) as world:
        await channels_scenario(world)
    return spans + world.all_spans()


@pytest.fixture(scope="module")
def spans(tmp_path_factory):
    checks = trio.run(stalled_group_spans, clock=MockClock(autojump_threshold=0))
    return checks + trio.run(run_scenarios, tmp_path_factory.mktemp("gate"))


def pattern(name):
    """Compile a span name to a pattern in which each placeholder matches one word."""
    return re.compile(re.sub(r"\\\{\w+\\\}", r"\\w+", re.escape(name)))


def spec_of(span):
    """Return the registry entry that `span` matches, or None."""
    matches = [
        spec
        for spec in registry().spans
        if pattern(spec.name).fullmatch(span.name)
        and spec.kind.upper() == span.kind.name
    ]
    return matches[0] if len(matches) == 1 else None


def by_spec(spans):
    """Group the attribute keys of the emitted spans by registry entry."""
    emitted = defaultdict(list)
    for span in spans:
        emitted[spec_of(span)].append(set(span.attributes))
    return emitted


def disagreements(signal, emitted):
    """Yield the differences between the emitted and registered attributes of `signal`."""
    registered = {use.key for use in signal.uses}
    required = {use.key for use in signal.uses if use.level == "required"}
    seen = set().union(*emitted)
    if unregistered := seen - registered:
        yield f"{signal.name}: {sorted(unregistered)} are emitted, not registered"
    for keys in emitted:
        if missing := required - keys:
            yield f"{signal.name}: {sorted(missing)} are required, but missing"
    if unseen := registered - seen - STATUS_ATTRIBUTES - NOT_SEEN.keys():
        yield f"{signal.name}: {sorted(unseen)} are registered, never emitted"


def test_emitted_and_registered_spans_match(spans):
    unregistered = {s.name for s in spans if spec_of(s) is None}
    emitted = set(by_spec(spans))

    assert unregistered == set()
    assert [spec.name for spec in registry().spans if spec not in emitted] == []


def test_span_attributes_match_registry(spans):
    emitted = by_spec(spans)

    assert [
        problem
        for spec in registry().spans
        for problem in disagreements(spec, emitted[spec])
    ] == []
    assert {
        key for keys in emitted.values() for span in keys for key in span
    } >= STATUS_ATTRIBUTES


def test_events_match_registry(spans):
    emitted = defaultdict(list)
    for span in spans:
        for event in span.events:
            emitted[event.name].append(set(event.attributes))

    assert set(emitted) == {event.name for event in registry().events}
    assert [
        problem
        for event in registry().events
        for problem in disagreements(event, emitted[event.name])
    ] == []


def test_link_attributes_match_registry(spans):
    (group,) = [group for group in registry().groups if group.name == "zerostate.link"]
    emitted = [set(link.attributes) for span in spans for link in span.links]

    assert list(disagreements(group, emitted)) == []


def test_closed_enums_match_emitted_values(spans):
    closed = {
        key: set(attribute.examples)
        for key, attribute in registry().attributes.items()
        if attribute.is_closed
    }
    emitted = defaultdict(set)
    for span in spans:
        carriers = [span, *span.events, *span.links]
        for key, value in (
            pair for carrier in carriers for pair in carrier.attributes.items()
        ):
            emitted[key].add(value)

    # The return of spans is not traced.
    assert closed[attr.MESSAGE_TYPE] == REGISTERED_TYPES - {TASK_SPANS}
    assert emitted[attr.MESSAGE_TYPE] == closed[attr.MESSAGE_TYPE]
    assert emitted[attr.LINK_TRUST] == closed[attr.LINK_TRUST]
    assert {key for key in closed if not emitted[key] <= closed[key]} == set()


def test_values_have_the_registered_type(spans):
    types = {
        "string": str,
        "int": int,
        "double": float,
        "boolean": bool,
        "string[]": tuple,
        "bytes": bytes,
    }
    wrong = {
        key: type(value).__name__
        for span in spans
        for carrier in (span, *span.events, *span.links)
        for key, value in carrier.attributes.items()
        if type(value) is not types[registry().attributes[key].type]
    }

    assert wrong == {}


def test_peer_resource_attributes_match_registry(tmp_path):
    config = NodeConfig(service_name="executor-1", data_dir=tmp_path)
    telemetry = _telemetry_config(config, IDENTITIES["executor"])
    (entity,) = registry().entities

    assert {use.key for use in entity.uses} == {
        "service.name",
        "service.version",
        *telemetry.resource_attributes,
    }
