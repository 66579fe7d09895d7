"""Task timeline: stages, guild, messages and resource limits."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Final

from zerostate.errors import OutOfFuelError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.semconv.task_phases import EXECUTOR_PHASES
from zerostate.stack.task_network.program_phases import total_phases
from zerostate.stack.task_network.schemas import (
    Guild,
    ProgramPhase,
    ResourceLimit,
    Stage,
    TaskMessage,
    TaskTimeline,
    TaskWarning,
)
from zerostate.stack.task_network.tasks.summary import (
    attribute,
    executor_of,
    first,
    peer,
    services_of,
)
from zerostate.trace_analysis.error_groups.program_errors import message_lines
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE
from zerostate.verification.traces import SpanEvent, Trace, TraceSpan

MAX_ITEMS: Final = 200
"""Maximum messages and members reported; a typical task has a few dozen."""

_MESSAGE: Final = spans.P2P_MESSAGE_CLIENT.name.partition("{")[0]
_PHASES: Final = EXECUTOR_PHASES.keys() - {spans.EXECUTION_TASK.name}
_EVENTS: Final = frozenset(
    (
        attr.EVENT_STDERR,
        attr.EVENT_HIGH_MEMORY_USAGE,
        attr.EVENT_APPROACHING_FUEL_LIMIT,
        attr.EVENT_APPROACHING_OUTPUT_LIMIT,
        attr.EVENT_APPROACHING_TIMEOUT,
    )
)


def timeline_of(trace: Trace) -> TaskTimeline:
    """Return a task's timeline as its spans report it, without verification."""
    services = services_of(trace)
    return {
        "stages": list(_stages(trace, services)),
        "programPhases": _program_phases(trace),
        "guild": _guild(trace, services),
        "messages": list(_messages(trace, services))[:MAX_ITEMS],
        "limits": list(_limits(trace)),
        "warnings": list(_warnings(trace)),
    }


def _reported(source: TraceSpan | SpanEvent | None, key: str) -> Any:  # noqa: ANN401  # see the docstring
    """Return an attribute unchanged; the registry of attributes defines its type."""
    return None if source is None else source.attributes.get(key)


def _stages(trace: Trace, services: Mapping[str, str]) -> Iterator[Stage]:
    """Yield the requester's stages, each followed by the phases of its execution."""
    runs = {span.span_id for span in trace.spans if span.name == spans.TASK_RUN.name}
    roots = runs or [_missing_root(trace)]
    stages = [
        span
        for span in trace.spans
        if span.parent_span_id in roots
        and span.span_id not in runs
        and span.name != spans.EXECUTION_TASK.name
    ]
    groups = [[stage] for stage in stages] + [[]]
    for span in trace.spans:
        if span.name in _PHASES:
            groups[_stage_index(span, stages)].append(span)
    for span in chain.from_iterable(groups):
        yield {
            "name": span.name,
            "spanId": span.span_id,
            "isPhase": span.name in _PHASES,
            "executor": peer(_executor_in(span), services),
            "isCancelled": _reported(span, attr.CANCELLED) is True,
            "state": _reported(span, STATE_ATTRIBUTE),
            "service": span.service,
            "startTimeUnixNano": str(span.start_ns),
            "durationNano": str(span.duration_ns),
            "error": _reported(span, attr.ERROR_TYPE),
        }


def _executor_in(stage: TraceSpan) -> object:
    is_execution = stage.name == spans.TASK_RESULT.name
    return stage.attributes.get(attr.PEER_ID) if is_execution else None


def _stage_index(phase: TraceSpan, stages: Sequence[TraceSpan]) -> int:
    """Return the index of the execution or local spot check with a phase, or the end."""
    peer_id, found = phase.resource.get(attr.PEER_ID), len(stages)
    for index, stage in enumerate(stages):
        is_rerun = stage.name == spans.TASK_RERUN.name
        runner = stage.resource.get(attr.PEER_ID) if is_rerun else _executor_in(stage)
        if runner is not None and runner == peer_id:
            found = index
            # Compare with the end, because execution starts before the acceptance arrives.
            if phase.start_ns <= stage.start_ns + stage.duration_ns:
                break
    return found


def _program_phases(trace: Trace) -> list[ProgramPhase]:
    is_charged = attribute(trace, [spans.TASK_RUN], attr.TASK_PRICE) not in (None, "0")
    executor = executor_of(trace)
    runs = [span for span in trace.spans if span.name == spans.EXECUTION_EXECUTE.name]
    own = (span for span in runs if span.resource.get(attr.PEER_ID) == executor)
    last = max(own, key=lambda span: span.start_ns, default=None)
    executions: dict[object, bool] = {
        span.span_id: is_charged and span is last for span in runs
    }
    return total_phases(trace.spans, executions)


def _missing_root(trace: Trace) -> str | None:
    """Return the id of the unfinished root span: the most common missing parent."""
    unshared = trace.unshared_parents()
    missing = (span_id for span_id, _ in trace.missing_parents().most_common())
    return next((span_id for span_id in missing if span_id not in unshared), None)


def _guild(trace: Trace, services: Mapping[str, str]) -> Guild | None:
    created = first(trace, spans.GUILD_CREATE)
    if created is None:
        return None
    creator, executor = created.resource.get(attr.PEER_ID), executor_of(trace)
    roles: dict[str, str] = {}
    if creator is not None:
        roles[str(creator)] = "requester"
    for span in trace.spans:
        if span.name == spans.GUILD_JOIN.name and span.status != "ERROR":
            member = span.resource.get(attr.PEER_ID)
            if member is not None:
                roles.setdefault(str(member), "member")
        elif span.name == f"{_MESSAGE}receipt_witness" and span.kind == "SERVER":
            roles[str(span.resource.get(attr.PEER_ID))] = "witness"
    if executor is not None:
        roles[executor] = "executor"
    capabilities = _reported(created, attr.GUILD_CAPABILITIES)
    run = first(trace, spans.TASK_RUN)
    return {
        "guildId": _reported(created, attr.GUILD_ID),
        "capabilities": capabilities if isinstance(capabilities, list) else [],
        "members": [
            {"peerId": peer_id, "service": services.get(peer_id), "role": role}
            for peer_id, role in list(roles.items())[:MAX_ITEMS]
        ],
        "candidates": _reported(run, attr.TASK_CANDIDATES),
        "bids": _reported(run, attr.TASK_BIDS),
        "asked": _reported(run, attr.TASK_ASKED),
        "declined": [
            {
                "peer": peer(event.attributes.get(attr.PEER_ID), services),
                "error": _reported(event, attr.ERROR_TYPE),
            }
            for event in (run.events if run else ())
            if event.name == attr.EVENT_TASK_DECLINED
        ],
    }


def _messages(trace: Trace, services: Mapping[str, str]) -> Iterator[TaskMessage]:
    """Yield each message once, from its sender's span."""
    arrived = Counter(
        span.attributes.get(attr.MESSAGING_MESSAGE_ID)
        for span in trace.spans
        if span.name == spans.P2P_GOSSIP_DELIVER.name
    )
    for span in trace.spans:
        is_gossip = span.name == spans.P2P_GOSSIP_PUBLISH.name
        if is_gossip or (span.kind == "CLIENT" and span.name.startswith(_MESSAGE)):
            relay = span.attributes.get(attr.RELAY_VIA)
            message_id = _reported(span, attr.MESSAGING_MESSAGE_ID)
            yield {
                "type": _reported(span, attr.MESSAGE_TYPE),
                "spanId": span.span_id,
                "path": "gossip" if is_gossip else "relayed" if relay else "direct",
                "from": peer(span.resource.get(attr.PEER_ID), services),
                "to": peer(span.attributes.get(attr.PEER_ID), services),
                "relay": peer(relay, services),
                "messageId": message_id,
                "receivers": arrived[message_id] if is_gossip else None,
                "bytes": _reported(span, attr.MESSAGING_BODY_SIZE),
                "startTimeUnixNano": str(span.start_ns),
                "durationNano": str(span.duration_ns),
                "attempts": 1 + _retries(span),
                "error": _reported(span, attr.ERROR_TYPE),
            }


def _retries(span: TraceSpan) -> int:
    return sum(event.name == attr.EVENT_MESSAGE_SENT_AGAIN for event in span.events)


def _limits(trace: Trace) -> Iterator[ResourceLimit]:
    """Yield resource limits, and the usage if it was measured."""
    measured, run = [spans.EXECUTION_MEASURE], [spans.EXECUTION_EXECUTE]
    outcome = attribute(trace, [spans.EXECUTION_RECEIPT], attr.OUTCOME)
    # An executor reports the limits if it could not measure an interrupted program.
    has_upper_bounds = outcome not in {None, "ok", OutOfFuelError.code} and (
        attribute(trace, measured, attr.FUEL_USED)
        == attribute(trace, run, attr.FUEL_LIMIT)
    )
    for name, used_key, limit_specs, limit_key in (
        ("fuel_used", attr.FUEL_USED, run, attr.FUEL_LIMIT),
        (
            "memory_peak_bytes",
            attr.MEMORY_PEAK,
            [spans.EXECUTION_INSTANTIATE],
            attr.MEMORY_LIMIT,
        ),
    ):
        used = attribute(trace, measured, used_key)
        if (limit := attribute(trace, limit_specs, limit_key)) is not None:
            is_unknown = has_upper_bounds and used == limit
            yield {"name": name, "used": None if is_unknown else used, "limit": limit}


def _warnings(trace: Trace) -> Iterator[TaskWarning]:
    """Yield near-limit warnings and the module's stderr output."""
    for span in trace.spans:
        for event in span.events:
            text = "\n".join(message_lines(str(event.attributes.get(attr.STDERR, ""))))
            if event.name in _EVENTS and (text or event.name != attr.EVENT_STDERR):
                yield {
                    "name": event.name,
                    "spanId": span.span_id,
                    "ratio": _reported(event, attr.LIMIT_USED_RATIO),
                    "text": text or None,
                }
