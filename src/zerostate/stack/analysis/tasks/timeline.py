"""The course of a task: its stages, its guild, and the way of its messages. Pure."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.analysis.tasks.summary import (
    attribute,
    executor_of,
    first,
    peer,
    services_of,
)
from zerostate.verification.traces import Trace, TraceSpan

MAX_TOLD: Final = 200
"""Messages and members that are told of; a task has some dozens."""

_PHASES: Final = (
    spans.EXECUTION_MANIFEST_VALIDATE,
    spans.EXECUTION_COMPILE,
    spans.EXECUTION_INSTANTIATE,
    spans.EXECUTION_EXECUTE,
    spans.EXECUTION_MEASURE,
    spans.EXECUTION_RECEIPT,
)
_MESSAGE: Final = spans.P2P_MESSAGE_CLIENT.name.partition("{")[0]
_EVENTS: Final = frozenset(
    (
        attr.EVENT_STDERR,
        attr.EVENT_HIGH_MEMORY_USAGE,
        attr.EVENT_APPROACHING_FUEL_LIMIT,
        attr.EVENT_APPROACHING_OUTPUT_LIMIT,
        attr.EVENT_APPROACHING_TIMEOUT,
    )
)


def course_of(trace: Trace) -> dict[str, object]:
    """Return how a task went, from what its spans claim."""
    services = services_of(trace)
    return {
        "stages": list(_stages(trace)),
        "guild": _guild(trace, services),
        "messages": list(_messages(trace, services))[:MAX_TOLD],
        "limits": list(_limits(trace)),
        "warnings": list(_warnings(trace)),
    }


def _stages(trace: Trace) -> Iterator[dict[str, object]]:
    """Yield what the requester did one after the other, and the phases of the run."""
    root = first(trace, spans.TASK_RUN)
    top = root.span_id if root else _missing_root(trace)
    phases = {spec.name for spec in _PHASES}
    stages = [one for one in trace.spans if one.parent_span_id == top]
    # The executor begins while the requester still hears that it accepts.
    names = [one.name for one in stages]
    asked = [at for at, name in enumerate(names, 1) if name == spans.TASK_RESULT.name]
    place = asked[-1] if asked else len(stages)
    stages[place:place] = [one for one in trace.spans if one.name in phases]
    for one in stages:
        yield {
            "name": one.name,
            "spanId": one.span_id,
            "isPhase": one.name in phases,
            "service": one.service,
            "startTimeUnixNano": str(one.start_ns),
            "durationNano": str(one.duration_ns),
            "error": one.attributes.get(attr.ERROR_TYPE),
        }


def _missing_root(trace: Trace) -> str | None:
    """Return the requester's span that has yet to end: most others miss it."""
    missing = trace.missing_parents().most_common(1)
    return missing[0][0] if missing else None


def _guild(trace: Trace, services: Mapping[str, str]) -> dict[str, object] | None:
    created = first(trace, spans.GUILD_CREATE)
    if created is None:
        return None
    creator, executor = created.resource.get(attr.PEER_ID), executor_of(trace)
    roles: dict[str, str] = {}
    if creator is not None:
        roles[str(creator)] = "requester"
    for one in trace.spans:
        if one.name == spans.GUILD_JOIN.name and one.status != "ERROR":
            member = one.resource.get(attr.PEER_ID)
            if member is not None:
                roles.setdefault(str(member), "member")
        elif one.name == f"{_MESSAGE}receipt_witness" and one.kind == "SERVER":
            roles[str(one.resource.get(attr.PEER_ID))] = "witness"
    if executor is not None:
        roles[executor] = "executor"
    capabilities = created.attributes.get(attr.GUILD_CAPABILITIES)
    run = first(trace, spans.TASK_RUN)
    return {
        "guildId": created.attributes.get(attr.GUILD_ID),
        "capabilities": capabilities if isinstance(capabilities, list) else [],
        "members": [
            {**(peer(one, services) or {}), "role": role}
            for one, role in list(roles.items())[:MAX_TOLD]
        ],
        "candidates": run and run.attributes.get(attr.TASK_CANDIDATES),
        "bids": run and run.attributes.get(attr.TASK_BIDS),
        "asked": run and run.attributes.get(attr.TASK_ASKED),
        "declined": [
            {
                "peer": peer(event.attributes.get(attr.PEER_ID), services),
                "error": event.attributes.get(attr.ERROR_TYPE),
            }
            for event in (run.events if run else ())
            if event.name == attr.EVENT_TASK_DECLINED
        ],
    }


def _messages(trace: Trace, services: Mapping[str, str]) -> Iterator[dict[str, object]]:
    """Yield each message once, from its sender's span."""
    arrived = Counter(
        one.attributes.get(attr.MESSAGING_MESSAGE_ID)
        for one in trace.spans
        if one.name == spans.P2P_GOSSIP_DELIVER.name
    )
    for one in trace.spans:
        is_gossip = one.name == spans.P2P_GOSSIP_PUBLISH.name
        if is_gossip or (one.kind == "CLIENT" and one.name.startswith(_MESSAGE)):
            relay = one.attributes.get(attr.RELAY_VIA)
            message_id = one.attributes.get(attr.MESSAGING_MESSAGE_ID)
            yield {
                "type": one.attributes.get(attr.MESSAGE_TYPE),
                "spanId": one.span_id,
                "path": "gossip" if is_gossip else "relayed" if relay else "direct",
                "from": peer(one.resource.get(attr.PEER_ID), services),
                "to": peer(one.attributes.get(attr.PEER_ID), services),
                "relay": peer(relay, services),
                "messageId": message_id,
                "receivers": arrived[message_id] if is_gossip else None,
                "bytes": one.attributes.get(attr.MESSAGING_BODY_SIZE),
                "startTimeUnixNano": str(one.start_ns),
                "durationNano": str(one.duration_ns),
                "attempts": 1 + _repeats(one),
                "error": one.attributes.get(attr.ERROR_TYPE),
            }


def _repeats(span: TraceSpan) -> int:
    return sum(event.name == attr.EVENT_MESSAGE_SENT_AGAIN for event in span.events)


def _limits(trace: Trace) -> Iterator[dict[str, str | None]]:
    """Yield what the task used of what it might use, as far as spans tell."""
    measured, run = [spans.EXECUTION_MEASURE], [spans.EXECUTION_EXECUTE]
    for name, used, where, limit in (
        ("fuel_used", attr.FUEL_USED, run, attr.FUEL_LIMIT),
        (
            "memory_peak_bytes",
            attr.MEMORY_PEAK,
            [spans.EXECUTION_INSTANTIATE],
            attr.MEMORY_LIMIT,
        ),
    ):
        most = attribute(trace, where, limit)
        if most is not None:
            yield {
                "name": name,
                "used": attribute(trace, measured, used),
                "limit": most,
            }


def _warnings(trace: Trace) -> Iterator[dict[str, object]]:
    """Yield that limits were almost reached, and what the module complained about."""
    for one in trace.spans:
        for event in one.events:
            if event.name in _EVENTS:
                yield {
                    "name": event.name,
                    "spanId": one.span_id,
                    "ratio": event.attributes.get(attr.LIMIT_USED_RATIO),
                    "text": event.attributes.get(attr.STDERR),
                }
