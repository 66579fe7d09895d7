"""Jaeger's dependency links, completed from the service graph."""

from collections import defaultdict

from zerostate.stack.store import Connection, Dependency, MetricsQuery, Reader
from zerostate.stack.store.span_metrics import MINUTE_NS


async def dependency_links(
    reader: Reader, start_ns: int, end_ns: int
) -> list[Dependency]:
    """Count parent-child pairs, plus the calls that only the service graph knows.

    Those are calls that no span received or that sampling dropped. Links that have any
    are counted over whole minutes.
    """
    counts = {
        (link.parent, link.child): link.call_count
        for link in await reader.dependencies(start_ns, end_ns)
    }
    query = MetricsQuery(
        first_minute=start_ns // MINUTE_NS, last_minute=end_ns // MINUTE_NS
    )
    weights: defaultdict[tuple[str, str], float] = defaultdict(float)
    incomplete = set()
    for edge in await reader.call_metrics(query):
        if edge.connection in (Connection.PUBLISH, Connection.CONSUME):
            continue
        weights[edge.client, edge.server] += edge.client_durations.weight
        if edge.peers or edge.client_durations.is_estimate:
            incomplete.add((edge.client, edge.server))
    for link in incomplete:
        counts[link] = max(counts.get(link, 0), round(weights[link]))
    return [Dependency(*link, count) for link, count in sorted(counts.items())]
