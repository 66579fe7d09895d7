"""Assertions that the stored traces account for every message and task."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

from processes.network_of_processes import TaskResult
from processes.stored_traces import StoredSpan, StoredTrace, StoredTraces
from zerostate.node.task.executor_selection import MAX_TRACED_WAITS

ANNOUNCE_TOPIC = "zerostate/guilds/1"
"""Every peer subscribes to this topic, so each publication should reach all others."""

_REPORTS_OF_LOSS = ("gossip.missed", "gossip.not_taken", "gossip.dropped.")

EXECUTION = (
    "execution.task",
    "execution.manifest.validate",
    "execution.wasm.compile",
    "execution.wasm.instantiate",
    "execution.wasm.execute",
    "execution.resources.measure",
    "execution.receipt.generate",
)
"""Spans that each task execution emits exactly once."""


def assert_executed_once(stored: StoredTraces, tasks: int) -> None:
    """Assert that each task ran once, apart from the requesters' spot checks."""
    names = stored.names()
    assert names["task.rerun"] > 0
    for name in EXECUTION:
        is_repeated = ".wasm." in name or name == "execution.resources.measure"
        assert names[name] == tasks + is_repeated * names["task.rerun"]


def assert_requests_arrived(stored: StoredTraces) -> None:
    """Assert that each request was handled once, or failed on the sender's side.

    Retried and gossiped requests count too: each recipient handles them at most once.
    """
    handled = _by_message(
        span
        for span in stored.spans
        if (span.name.startswith("p2p.message.") and span.kind == "server")
        or span.name == "p2p.gossip.deliver"
    )
    for span in stored.spans:
        if not span.name.startswith("p2p.message.") or span.kind != "client":
            continue
        handlers = [
            other.service for other in handled[span.tags["messaging.message.id"]]
        ]
        assert len(handlers) == len(set(handlers)), (
            f"{span.service}: {span.name} handled by {handlers}"
        )
        assert handlers or span.is_error, (
            f"{span.service}: {span.name} was lost, but not reported as failed\n"
            f"{stored[span.trace_id].format_tree()}"
        )


def assert_gossip_arrived(
    stored: StoredTraces, stats: Mapping[str, Mapping[str, int]]
) -> None:
    """Assert that each announcement reached every peer or was counted as lost."""
    delivered = _by_message(
        span for span in stored.spans if span.name == "p2p.gossip.deliver"
    )
    lost = []
    for span in stored.spans:
        if span.name != "p2p.gossip.publish" or _topic(span) != ANNOUNCE_TOPIC:
            continue
        recipients = [
            other.service for other in delivered[span.tags["messaging.message.id"]]
        ]
        assert len(recipients) == len(set(recipients)), f"delivered twice: {recipients}"
        lost += [name for name in stats if name not in {*recipients, span.service}]
    reported = sum(
        count
        for counts in stats.values()
        for name, count in counts.items()
        if name.startswith(_REPORTS_OF_LOSS)
    ) - sum(counts.get("gossip.late", 0) for counts in stats.values())
    # A peer that loses the race to join counts the announcement instead of tracing it.
    untraced = {
        name: counts.get("guild.joins.lost", 0) for name, counts in stats.items()
    }
    lost = list((Counter(lost) - Counter(untraced)).elements())
    assert len(lost) <= reported, f"{lost} lost, but only {reported} reported"


def assert_report_agrees(
    result: TaskResult, trace: StoredTrace, names: Mapping[str, str], *, members: int
) -> None:
    """Assert that `trace` matches the requester's report.

    `names` maps peer ids to names, and `members` is the requested guild size.
    """
    tree = trace.format_tree()
    [root] = trace.roots
    assert (root.name, root.service) == ("task.run", result.requester), tree
    assert root.tags["task.id"] == result.report["task"]["id"]
    assert not root.is_error, tree
    executor = names[result.report["task"]["executor"]]
    reruns = {span.span_id for span in trace.named("task.rerun")}
    for name in EXECUTION:
        [span] = (s for s in trace.named(name) if s.parent_id not in reruns)
        assert span.service == executor, tree
        assert root.start_us <= span.start_us <= span.end_us <= root.end_us, tree
    assert len(trace.named("payment.flow")) == (result.report["payment"] is not None)
    accepted = [span.kind for span in trace.named("p2p.message.task_accept")]
    assert sorted(accepted) == ["client", "server"], tree
    guilds = guilds_of(trace)
    joined = members_of(guilds[-1], trace)
    assert len(joined) == members, tree
    request = max(trace.named("guild.send_message"), key=lambda span: span.start_us)
    if request.tags["guild.id"] in guilds:
        assert executor in joined, tree
    else:
        assert len(guilds) >= MAX_TRACED_WAITS, tree


def guilds_of(trace: StoredTrace) -> list[str]:
    """Return the ids of the guilds whose formation a task's trace records, in order.

    While all executors are busy, the requester keeps dissolving and re-forming its guild.
    After `MAX_TRACED_WAITS` attempts, it does so without spans.
    """
    created = sorted(trace.named("guild.create"), key=lambda span: span.start_us)
    return [span.tags["guild.id"] for span in created]


def members_of(guild_id: str, *traces: StoredTrace) -> set[str]:
    """Return the names of the peers that joined a guild according to `traces`."""
    return {
        span.service
        for trace in traces
        for span in trace.named("guild.join")
        if not span.is_error and span.tags["guild.id"] == guild_id
    }


def assert_all_succeeded(results: Sequence[TaskResult]) -> None:
    """Assert that every task was completed, verified and paid."""
    for result in results:
        assert result.error_code is None, result.error_message
        assert result.report["receipt"]["verified"]
        assert result.report["payment"]["verified"]
    assert len({result.trace_id for result in results}) == len(results)


def _by_message(spans: Iterable[StoredSpan]) -> dict[str, list[StoredSpan]]:
    by_id = defaultdict(list)
    for span in spans:
        by_id[span.tags["messaging.message.id"]].append(span)
    return by_id


def _topic(span: StoredSpan) -> str:
    return span.tags["messaging.destination.name"]
