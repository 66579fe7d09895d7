"""Endpoints that list error groups and change their states."""

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.access.audit import record_triage
from zerostate.stack.api.native.window import parse_window
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.shared_views import waits
from zerostate.stack.error_groups.schemas import ErrorGroup, ErrorGroupState
from zerostate.stack.error_groups.triage import STATES, ErrorTriage, find_group
from zerostate.stack.store import Reader

STATUS_FILTERS: Final[Mapping[str, tuple[str, ...]]] = {
    "all": (*STATES, "regressed"),
    "unresolved": ("open", "regressed"),
    **{name: (name,) for name in ("regressed", "resolved", "ignored")},
}

_ORDERS: Final[Mapping[str, Callable[[ErrorGroup], int | tuple[bool, bool]]]] = {
    # The groups are sorted by impact already.
    "impact": lambda group: (
        group["impact"] != "request",
        group["status"] != "regressed",
    ),
    "count": lambda group: -group["count"],
    "last-seen": lambda group: -int(group["lastSeenUnixNano"]),
    "first-seen": lambda group: -int(group["firstSeenUnixNano"]),
}


@final
class ErrorGroupsApi:
    def __init__(self, reader: Reader, triage: ErrorTriage, clock: Clock) -> None:
        self._reader = reader
        self._triage = triage
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        decide = v3_errors(self._decide)
        return [
            Route("/api/zs/errors", v3_errors(self._errors)),
            Route("/api/zs/errors/{group_id}/history", v3_errors(self._history)),
            Route("/api/zs/triage/errors/{group_id}", decide, methods=["POST"]),
        ]

    async def _errors(self, request: Request) -> Response:
        params = request.query_params
        statuses = STATUS_FILTERS[_choice(params, "status", STATUS_FILTERS, "all")]
        order = _ORDERS[_choice(params, "sort", _ORDERS, "impact")]
        window = await parse_window(params, self._reader, self._clock.wall_ns())
        grouping = await self._triage.groups(window, waits=waits(request))
        service = params.get("service", "")
        names = {service, *window.named(service).values()}
        groups = [
            group
            for group in grouping.body["groups"]
            if (not service or names & {group["service"], group["reportedBy"]})
            and _matches(group, params)
        ]
        counts = dict(Counter(group["status"] for group in groups))
        if prefix := params.get("group"):
            key = find_group(groups, prefix)
            text = await self._triage.search.stack_trace(grouping.examples[key])
            groups = [g | {"stackTrace": text} for g in groups if g["id"] == key]
        groups = sorted((g for g in groups if g["status"] in statuses), key=order)
        return json_response(grouping.body | {"groups": groups, "statusCounts": counts})

    async def _history(self, request: Request) -> Response:
        key = request.path_params["group_id"].lower()
        return json_response(await self._triage.history_of(key, waits=waits(request)))

    async def _decide(self, request: Request) -> Response:
        params = request.query_params
        state = _choice(params, "status", STATES, "")
        key = await self._triage.decide(
            await parse_window(params, self._reader, self._clock.wall_ns()),
            request.path_params["group_id"],
            state,
            lambda key: record_triage(request.scope, group=key, state=state),
        )
        return json_response(ErrorGroupState(id=key, status=state))


def _choice(
    params: QueryParams, name: str, values: Collection[str], default: str
) -> str:
    value = params.get(name) or default
    if value not in values:
        raise InvalidQueryError(
            f"invalid {name} {value[:40]!r}; expected one of {', '.join(values)}"
        )
    return value


def _matches(group: ErrorGroup, params: QueryParams) -> bool:
    texts = [group["title"], group["operation"], group["message"], *group["frames"]]
    texts += (endpoint["name"] for endpoint in group["endpoints"])
    text = "\n".join(texts).casefold()
    return all(word in text for word in params.get("words", "").casefold().split())
