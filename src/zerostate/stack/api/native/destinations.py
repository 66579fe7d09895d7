"""The endpoints that list, test, add and remove destinations of notifications."""

from functools import partial
from typing import Final, final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError
from zerostate.stack.access.audit import record_destination
from zerostate.stack.access.denials import denial
from zerostate.stack.alerts.addresses import MAX_ADDRESS_CHARS, pasted_destination
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.notifications import format_time
from zerostate.stack.alerts.service import READ_ONLY, AlertingService
from zerostate.stack.api.native.destination_schemas import (
    AddedDestination,
    DestinationList,
    ListedDestination,
    RemovedDestination,
    TestedDestination,
)
from zerostate.stack.api.params import read_body
from zerostate.stack.api.responses import json_response, v3_errors

_MAX_BODY_BYTES: Final = 8 * MAX_ADDRESS_CHARS
"""Enough for the longest address with every character escaped."""


class _Pasted(msgspec.Struct):
    address: str
    kind: str | None = None


@final
class DestinationsApi:
    """The routes under ``/api/zs/destinations``.

    An address is accepted only in a body, because proxies and the audit log record URLs.
    """

    def __init__(self, service: AlertingService) -> None:
        self._service = service

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/destinations", v3_errors(self._list), methods=["GET"]),
            Route("/api/zs/destinations/test", v3_errors(self._test), methods=["POST"]),
            Route("/api/zs/destinations/add", v3_errors(self._add), methods=["POST"]),
            Route(
                "/api/zs/destinations/{destination}/test",
                v3_errors(self._test_saved),
                methods=["POST"],
            ),
            Route(
                "/api/zs/destinations/{destination}/remove",
                v3_errors(self._remove),
                methods=["POST"],
            ),
        ]

    async def _list(self, request: Request) -> Response:
        service = self._service
        of_file = [e for e in service.watched.rules.destinations if not e.is_saved]
        read_only = READ_ONLY if service.saved.is_read_only else ""
        body: DestinationList = {
            "destinations": [
                self._json(each) for each in (*of_file, *service.saved.destinations)
            ],
            "denial": read_only or denial(request.scope, "notify") or None,
        }
        return json_response(body)

    async def _test(self, request: Request) -> Response:
        return await self._send_test(request, await _read_destination(request))

    async def _test_saved(self, request: Request) -> Response:
        name = request.path_params["destination"]
        return await self._send_test(request, self._service.find(name))

    async def _send_test(self, request: Request, destination: Destination) -> Response:
        audit = partial(audit_destination, request, "test", destination)
        problem = await self._service.test(destination, audit)
        return json_response(
            TestedDestination(
                kind=destination.kind, host=destination.host, problem=problem or None
            )
        )

    async def _add(self, request: Request) -> Response:
        destination, is_new = await self._service.add(
            await _read_destination(request), partial(audit_destination, request, "add")
        )
        return json_response(
            AddedDestination(
                destination=self._json(destination),
                added=is_new,
                note=self._service.note_on(destination) or None,
            )
        )

    async def _remove(self, request: Request) -> Response:
        name = request.path_params["destination"]
        audit = partial(audit_destination, request, "remove")
        dropped = await self._service.remove(name, audit)
        return json_response(RemovedDestination(name=name, dropped=dropped))

    def _json(self, destination: Destination) -> ListedDestination:
        listed: ListedDestination = {
            "name": destination.name,
            "kind": destination.kind,
            "host": destination.host,
            "saved": destination.is_saved,
            "environment": destination.settings.environment,
            "waiting": 0,
            "lastDelivery": None,
            "problem": self._service.problem or None,
        }
        alerting = self._service.alerting
        if alerting and (channel := alerting.sender.channel_of(destination)):
            listed["waiting"] = len(alerting.sender.waiting(destination))
            listed["problem"] = channel.problem or None
            if channel.delivered_ns:
                listed["lastDelivery"] = format_time(channel.delivered_ns)
        return listed


def audit_destination(request: Request, action: str, destination: Destination) -> None:
    """Record an action, or raise `StoreUnavailableError`."""
    record_destination(
        request.scope,
        action=action,
        destination=destination.name,
        kind=destination.kind,
        host=destination.host,
    )


async def _read_destination(request: Request) -> Destination:
    body = await read_body(request, _MAX_BODY_BYTES)
    try:
        pasted = msgspec.json.decode(body, type=_Pasted)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        raise InvalidQueryError(
            'expected a JSON body such as {"address": "https://...", "kind": "slack"}'
        ) from None
    return pasted_destination(pasted.address, pasted.kind or "")
