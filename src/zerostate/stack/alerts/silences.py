"""Silences, which hold back the notifications with certain labels until they expire.

They match by hashes, so they keep working after a deletion has erased their text.
"""

import hashlib
import json
import re
import secrets
from collections.abc import Mapping
from typing import Final, final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.access.audit import record_triage
from zerostate.stack.alerts.webhook import format_time
from zerostate.stack.api.native.schemas import Silence, SilenceList
from zerostate.stack.api.params import parse_duration_ns
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.triage.store import Entry, Section, TriageStore
from zerostate.units import NS_PER_S

MAX_DURATION_NS: Final = 365 * 86_400 * NS_PER_S

MAX_TEXT_CHARACTERS: Final = 2_000
"""Maximum length of the labels and the comment together, which limits the file's size."""

_SECTION: Final = "silences"
_SCOPE: Final = re.compile(r"^(resource|span)\.")


@final
class Silences:
    """The silences of a stack, and the routes under ``/api/zs/triage/silences``."""

    def __init__(self, store: TriageStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether `labels` include all labels of an active silence."""
        if not (active := self._active()):
            return False
        pairs = list(labels.items())
        # The UI shows the labels of rules without their scope.
        pairs += [(_SCOPE.sub("", name), text) for name, text in labels.items()]
        if service := labels.get("resource.service.name"):
            pairs.append(("service", service))
        digests = set(map(_digest, pairs))
        return any(digests.issuperset(entry.digests) for entry in active.values())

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

    def _active(self) -> Section:
        now_ns, entries = self._clock.wall_ns(), self._store.entries(_SECTION)
        return {key: each for key, each in entries.items() if each.until_ns > now_ns}

    async def _list(self, _request: Request) -> Response:
        active = sorted(self._active().items(), key=lambda item: item[1].until_ns)
        return json_response(SilenceList(silences=[_json(*item) for item in active]))

    async def _add(self, request: Request) -> Response:
        params = request.query_params
        text = {name: params.get(name, "") for name in ("labels", "comment")}
        if sum(map(len, text.values())) > MAX_TEXT_CHARACTERS:
            raise InvalidQueryError(
                f"the labels and the comment exceed {MAX_TEXT_CHARACTERS:,} characters"
            )
        digests = tuple(map(_digest, _parse_labels(text["labels"]).items()))
        duration_ns = parse_duration_ns("duration", params.get("duration", ""))
        if not NS_PER_S <= duration_ns <= MAX_DURATION_NS:
            raise InvalidQueryError("the duration must be between 1s and 365d")
        key, now_ns = secrets.token_hex(4), self._clock.wall_ns()
        entry = Entry("active", now_ns, now_ns + duration_ns, digests, text)

        def change(entries: Section) -> None:
            until = format_time(entry.until_ns)
            record_triage(request.scope, silence=key, state="active", until=until)
            for expired in entries.keys() - self._active():
                del entries[expired]
            entries[key] = entry

        await self._store.update(_SECTION, change)
        return json_response(_json(key, entry))

    async def _expire(self, request: Request) -> Response:
        key = request.path_params["silence_id"]

        def change(entries: Section) -> None:
            if entries.pop(key, None) is None:
                raise InvalidQueryError(
                    f"no silence {key[:40]!r}; it may have expired already"
                )
            record_triage(request.scope, silence=key, state="expired")

        await self._store.update(_SECTION, change)
        return await self._list(request)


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


def _digest(label: tuple[str, str]) -> str:
    return hashlib.sha256(json.dumps(label).encode()).hexdigest()[:32]


def _json(key: str, entry: Entry) -> Silence:
    return {
        "id": key,
        "labels": json.loads(entry.text.get("labels", "{}")),
        "comment": entry.text.get("comment", ""),
        "startsAt": format_time(entry.at_ns),
        "endsAt": format_time(entry.until_ns),
    }
