"""Twelve peers as twelve processes, three guilds at a time (`make test-slow`)."""

import sys
import time
from collections.abc import Mapping, Sequence

import pytest

from processes.accounting import (
    assert_all_succeeded,
    assert_executed_once,
    assert_gossip_arrived,
    assert_report_agrees,
    assert_requests_arrived,
    guilds_of,
    members_of,
)
from processes.network_of_processes import ProcessNetwork, TaskResult, network_of
from processes.peer_process import PeerPlan
from processes.stored_traces import links_of

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    # The peers saturate the cores, and their watchdogs disconnect a starved peer.
    pytest.mark.alone,
    pytest.mark.timeout(1800),
]

TASKS = 200
WARM_UP_TASKS = 50
REQUESTERS = 3

MEMBERS = 4
"""One more than the number of witnesses, so that every guild includes an executor."""

PLANS = (
    *(PeerPlan(f"requester-{number}") for number in range(1, REQUESTERS + 1)),
    *(PeerPlan(f"executor-{number}", ("wasm",)) for number in range(1, 7)),
    *(PeerPlan(f"witness-{number}", ("witness",)) for number in range(1, 4)),
)

MAX_GROWTH_BYTES = 6 << 20
"""Allowed memory growth per peer from the 50th task to the 200th: 40 kB per task.

Some growth is expected. Message ids are cached for 240 s (about 240 bytes each, 50 per
task), and expected payments and channel states are retained. That is under 20 kB per
task, and levels off once ids expire. The rest is allocator slack. Leaking a task's
module, input or stream would exceed the limit.
"""


STEADY_STATE_AFTER_S = 260.0
"""Time after which the message id cache, with its 240 s lifetime, is in a steady state."""

STEADY_TASKS = 100

MAX_STEADY_GROWTH_BYTES = 2 << 20
"""Allowed memory growth per peer over `STEADY_TASKS` in the steady state.

The permanent state of a task (a 10 kB record and a 2 kB payment row) totals under 0.4
MiB for the third of the tasks that one requester submits.
"""


def test_twelve_peers_run_two_hundred_tasks_with_complete_traces(tmp_path):
    with network_of(PLANS, tmp_path) as network:
        started_s = time.monotonic()
        results = run_tasks(network)
        # Read now, before further tasks make the stack evict the oldest spans.
        stored = network.stored_traces()
        stats = network.stats()
        assert_memory_is_flat(network, started_s + STEADY_STATE_AFTER_S)
        assert_no_peer_lost(network.stats())

    assert_all_succeeded(results)
    stored.assert_complete()
    for result in results:
        trace = stored[result.trace_id]
        assert_report_agrees(result, trace, network.names, members=MEMBERS)
    assert_executed_once(stored, TASKS)
    assert_requests_arrived(stored)
    assert_gossip_arrived(stored, stats)


def test_strangers_join_in_the_trace_of_the_task(tmp_path):
    with network_of(PLANS, tmp_path, all_known=False) as network:
        results = run_tasks(network)
        stored = network.stored_traces()
        stats = network.stats()

        assert_all_succeeded(results)
        stored.assert_complete()
        linked_count = 0
        for result in results:
            trace, linked = stored[result.trace_id], stored.linked_to(result.trace_id)
            for guild_id in guilds_of(trace):
                assert not members_of(guild_id, *linked), trace.format_tree()
                members = members_of(guild_id, trace)
            assert len(members) == MEMBERS, trace.format_tree()
            # The creator links the request of a stranger, which is no member yet.
            ids = {o.trace_id for o in linked if o.named("p2p.message.guild_join")}
            assert ids <= links_of(network.stack, result.trace_id, "in")
            for trace_id in ids:
                assert result.trace_id in links_of(network.stack, trace_id, "out")
            linked_count += len(ids)
    # Three of the nine candidates are witnesses, who are never paid.
    assert linked_count >= TASKS
    assert_executed_once(stored, TASKS)
    assert_requests_arrived(stored)
    assert_gossip_arrived(stored, stats)
    assert_no_peer_lost(stats)


def run_tasks(network: ProcessNetwork) -> list[TaskResult]:
    """Run all tasks, and assert that no peer grows by more than `MAX_GROWTH_BYTES`."""
    requesters = network.peers[:REQUESTERS]
    results = network.submit_many(requesters, WARM_UP_TASKS, members=MEMBERS)
    warm_bytes = network.rss_bytes()
    results += network.submit_many(requesters, TASKS - WARM_UP_TASKS, members=MEMBERS)
    grown_bytes = growth(network, warm_bytes)
    print_figures(results, grown_bytes.values())
    assert max(grown_bytes.values()) <= MAX_GROWTH_BYTES, grown_bytes
    return results


def assert_memory_is_flat(network: ProcessNetwork, from_s: float) -> None:
    """Assert that no peer grows by more than `MAX_STEADY_GROWTH_BYTES` after `from_s`."""
    results = run_until(network, from_s)
    steady_bytes = network.rss_bytes()
    requesters = network.peers[:REQUESTERS]
    results += network.submit_many(requesters, STEADY_TASKS, members=MEMBERS)
    grown_bytes = growth(network, steady_bytes)
    print_figures(results, grown_bytes.values())
    assert_all_succeeded(results)
    assert max(grown_bytes.values()) <= MAX_STEADY_GROWTH_BYTES, grown_bytes


def run_until(network: ProcessNetwork, end_s: float) -> list[TaskResult]:
    """Run tasks until the monotonic clock reaches `end_s`."""
    requesters, results = network.peers[:REQUESTERS], []
    while time.monotonic() < end_s:
        results += network.submit_many(requesters, 4 * REQUESTERS, members=MEMBERS)
    return results


def growth(network: ProcessNetwork, before: Mapping[str, int]) -> dict[str, int]:
    """Return each peer's memory growth in bytes relative to `before`."""
    return {name: now - before[name] for name, now in network.rss_bytes().items()}


def print_figures(results: Sequence[TaskResult], grown_bytes) -> None:
    """Write the run's figures; pytest shows them with ``-rP``."""
    took_s = sorted(result.took_s for result in results)
    sys.stdout.write(
        f"{len(results)} tasks, median {took_s[len(took_s) // 2]:.2f} s, longest"
        f" {took_s[-1]:.2f} s; memory grew by {min(grown_bytes) >> 10} to"
        f" {max(grown_bytes) >> 10} KiB\n"
    )


def assert_no_peer_lost(stats) -> None:
    """Assert that no watchdog declared a healthy peer dead."""
    lost = {name: counts.get("peers.lost", 0) for name, counts in stats.items()}
    assert lost == dict.fromkeys(stats, 0)
