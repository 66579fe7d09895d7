"""The log query for a service as pages and rules name it."""

from dataclasses import replace

from zerostate.stack.store import LogQuery, LogReader, TagCondition
from zerostate.stack.store.model.service_identity import plain_names
from zerostate.trace_analysis.reading.service_names import NAMESPACE_KEY


async def in_namespace(query: LogQuery, logs: LogReader) -> LogQuery:
    """Translate the service ``namespace/name`` or ``/name``, unless that is a plain name."""
    spelling = query.service or ""
    if "/" not in spelling:
        return query
    known = await logs.services()
    name = next((each for each in plain_names(spelling) if each in known), spelling)
    if name == spelling:
        return query
    namespace = spelling.removesuffix(f"/{name}")
    if not namespace:
        return replace(query, service=name, lacks_namespace=True)
    tag = TagCondition.from_value(NAMESPACE_KEY, namespace)
    return replace(query, service=name, tags=(*query.tags, tag))
