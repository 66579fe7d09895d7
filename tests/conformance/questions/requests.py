"""Questions about the figures of services, endpoints and the consumer."""

import re
from collections.abc import AsyncIterator

from conformance.questions.answer import Answer
from conformance.recorded import Recorded
from conformance.scenario import (
    EMAIL,
    FAILED_EMAILS,
    HEALTH,
    OPERATIONS,
    SLOW,
    UNKNOWN,
    Operation,
)
from conformance.setups import SERVICE
from conformance.views import Views

NO_REQUESTS = ("server_spans",)
NO_ROUTES = ("server_spans", "routes")
FIGURES = {"all": "calls", "failed": "errors", "rejected": "rejected"}
"""The figure that each of a row's queries stands for."""

_PARAMETER = re.compile(r"/(:\w+|\{\w+\}|\[\w+\]|<[\w:]+>|\?)$")


async def services(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    service = await _service(views, SERVICE, separateHealthChecks=True)
    consumers = _consumers(await _endpoints(views))
    # Messages have their own questions, so one fault does not make both wrong.
    calls, failed, rejected = (
        service.get(figure, 0) - _total(consumers, figure)
        for figure in FIGURES.values()
    )
    checks = service.get("healthChecks", {}).get("calls", 0)
    yield Answer("services/requests", calls + checks, recorded.count(), NO_REQUESTS)
    yield Answer(
        "services/failed", failed, recorded.count(outcome="failed"), NO_REQUESTS
    )
    yield Answer("services/health checks", checks, recorded.count(HEALTH), NO_ROUTES)
    truth = _rejections(recorded, SERVICE, rejected)
    yield Answer("services/rejected", rejected, truth, NO_REQUESTS)


async def proxy(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    if recorded.setup.proxy:
        service = await _service(views, recorded.setup.name)
        yield Answer("proxy/requests", service.get("calls"), recorded.count())
        yield Answer(
            "proxy/failed", service.get("errors"), recorded.count(outcome="failed")
        )
        rejected = service.get("rejected", 0)
        truth = _rejections(recorded, recorded.setup.name, rejected)
        yield Answer("proxy/rejected", rejected, truth)


async def endpoints(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    rows = await _endpoints(views)
    others = [row for row in rows if row not in _consumers(rows)]
    for operation in OPERATIONS:
        if operation is UNKNOWN:
            continue
        matches = [row for row in others if _is_name_of(row["operation"], operation)]
        others = [row for row in others if row not in matches]
        yield _endpoint(operation.route, matches, operation, recorded)
    # Unknown paths have no route, so any name will do if they share it.
    yield _endpoint("unknown paths", others, UNKNOWN, recorded)


async def consumer(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    rows = _consumers(await _endpoints(views))
    messages, failed = _total(rows, "calls"), _total(rows, "errors")
    yield Answer("consumer/messages", messages, recorded.count(EMAIL), ("consumers",))
    yield Answer("consumer/failed", failed, FAILED_EMAILS, ("consumers", "exceptions"))


async def traces(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    """Compare each figure with the number of traces that its query finds."""
    rows = await _endpoints(views)
    service = await _service(views, SERVICE)
    for query, figure in FIGURES.items():
        seen, truth = {}, {}
        # A message may share its trace with a request, so a service has fewer traces.
        for row in rows if query == "all" else [*rows, service]:
            if not row.get(figure):
                continue
            found = await views.count_traces(row["traces"][query])
            if found != row[figure]:
                name = row.get("operation", SERVICE)
                seen[name], truth[name] = found, row[figure]
        yield Answer(f"traces/{query}", seen, truth)


def _rejections(recorded: Recorded, service: str, seen: int) -> int:
    """Return the right count, which may omit disconnects that the service does not report."""
    rejected = recorded.count(outcome="rejected")
    if seen != rejected and recorded.hides_disconnects(service):
        return rejected - recorded.count(SLOW)
    return rejected


def _endpoint(
    name: str, rows: list[dict], operation: Operation, recorded: Recorded
) -> Answer:
    seen = [(row["calls"], row["errors"]) for row in rows]
    truth = [(recorded.count(operation), recorded.count(operation, "failed"))]
    return Answer(f"endpoints/{name}", seen, truth, NO_ROUTES)


def _is_name_of(name: str, operation: Operation) -> bool:
    """Accept each framework's spelling, such as `GET items/<int:id>` or `http get /pay`."""
    path = "/" + name.rsplit(maxsplit=1)[-1].removeprefix("/")
    route = _PARAMETER.sub("/{id}", path)
    return route in {operation.route.split()[-1], operation.grpc_method}


async def _service(views: Views, name: str, **parameters: object) -> dict:
    rows = (await views.get("services", **parameters))["services"]
    return next((row for row in rows if row["service"] == name), {})


async def _endpoints(views: Views) -> list[dict]:
    return (await views.get("endpoints", service=SERVICE))["operations"]


def _consumers(rows: list[dict]) -> list[dict]:
    return [row for row in rows if row["kind"] == "consumer"]


def _total(rows: list[dict], figure: str) -> int:
    return sum(row.get(figure, 0) for row in rows)
