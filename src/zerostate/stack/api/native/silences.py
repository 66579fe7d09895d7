"""The endpoints that list, add and end silences."""

import json
from typing import Final, final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError
from zerostate.stack.access.audit import record_triage
from zerostate.stack.alerts.notifications import format_time
from zerostate.stack.alerts.silences import Silences
from zerostate.stack.alerts.watched_file import WatchedRules
from zerostate.stack.api.native.schemas import Silence, SilenceList
from zerostate.stack.api.params import get_param, parse_duration_ns
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.time_range import parse_time_ns
from zerostate.stack.triage.store import TriageEntry
from zerostate.units import NS_PER_S

MAX_DURATION_NS: Final = 365 * 86_400 * NS_PER_S

MAX_TEXT_CHARACTERS: Final = 2_000
"""Maximum length of the labels and the comment together, which limits the file's size."""


@final
class SilencesApi:
    def __init__(self, silences: Silences, watched: WatchedRules) -> None:
        self._watched = watched
        self._silences = silences

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/triage/silences", v3_errors(self._list), methods=["GET"]),
            Route(
                "/api/zs/triage/silences/add", v3_errors(self._add), methods=["POST"]
            ),
            Route(
                "/api/zs/triage/silences/{silence_id}/expire",
                v3_errors(self._expire),
                methods=["POST"],
            ),
        ]

    async def _list(self, _request: Request) -> Response:
        active, body = self._silences.active(), SilenceList(silences=[])
        entries = self._silences.unexpired().items()
        for key, entry in sorted(entries, key=lambda e: e[1].until_ns):
            if key in active:
                body["silences"].append(self._json(key, entry, is_pending=False))
            else:
                # Clients treat everything in `silences` as active.
                body.setdefault("pending", []).append(
                    self._json(key, entry, is_pending=True)
                )
        return json_response(body)

    async def _add(self, request: Request) -> Response:
        params = request.query_params
        text = {name: params.get(name, "") for name in ("labels", "comment")}
        if sum(map(len, text.values())) > MAX_TEXT_CHARACTERS:
            raise InvalidQueryError(
                f"the labels and the comment exceed {MAX_TEXT_CHARACTERS:,} characters"
            )
        labels = _parse_labels(text["labels"])
        duration_ns = parse_duration_ns("duration", params.get("duration", ""))
        if not NS_PER_S <= duration_ns <= MAX_DURATION_NS:
            raise InvalidQueryError("the duration must be between 1s and 365d")
        start = get_param(params, "start")
        start_ns = parse_time_ns(*start) if start else None

        def audit(key: str, entry: TriageEntry) -> None:
            times = {
                "start": format_time(entry.at_ns),
                "until": format_time(entry.until_ns),
            }
            record_triage(request.scope, silence=key, state=entry.state, **times)

        key, entry = await self._silences.add(
            labels, duration_ns, text, audit, start_ns
        )
        return json_response(
            self._json(key, entry, is_pending=entry.state == "pending")
        )

    async def _expire(self, request: Request) -> Response:
        key = request.path_params["silence_id"]
        await self._silences.expire(
            key, lambda: record_triage(request.scope, silence=key, state="expired")
        )
        return await self._list(request)

    def _json(self, key: str, entry: TriageEntry, *, is_pending: bool) -> Silence:
        silence: Silence = {
            "id": key,
            "labels": json.loads(entry.text.get("labels", "{}")),
            "comment": entry.text.get("comment", ""),
            "startsAt": format_time(entry.at_ns),
            "endsAt": format_time(entry.until_ns),
            "state": "pending" if is_pending else "active",
        }
        if hint := self._silences.hint(silence["labels"], self._watched.rules):
            silence["hint"] = hint
        return silence


def _parse_labels(text: str) -> dict[str, str]:
    try:
        labels = msgspec.json.decode(text, type=dict[str, str])
    except msgspec.DecodeError:
        labels = {}
    if not labels or not all((*labels, *labels.values())):
        raise InvalidQueryError(
            "parameter 'labels' must be a JSON object with at least one label and no "
            'empty values, such as {"service": "shop"}'
        )
    return labels
