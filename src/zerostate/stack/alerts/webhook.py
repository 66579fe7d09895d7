"""Tells a webhook about alerts, as Alertmanager does with a group for each alert."""

import asyncio
import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, final
from urllib.parse import urlsplit

from zerostate.stack.alerts.evaluation import Notice
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    import httpx

TIMEOUT_S: Final = 10.0
"""Longest wait for a webhook to answer, in seconds."""

_SERVER_ERROR: Final = 500
_TOO_MANY: Final = 429
_RECEIVER: Final = "webhook"
_NO_TIME: Final = "0001-01-01T00:00:00Z"
"""What Alertmanager writes where there is no time yet."""

_FNV_OFFSET: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3
"""Of the 64-bit hash FNV-1a."""


class UnconfirmedError(Exception):
    """A webhook did not confirm a message."""


class UnreachableError(UnconfirmedError):
    """It cannot be expected to confirm others either."""


def message(notice: Notice, page_url: str) -> dict[str, object]:
    """Return what a webhook is sent, in version 4 of Alertmanager's format."""
    labels = dict(sorted(notice.labels.items()))
    group = ", ".join(f"{name}={json.dumps(text)}" for name, text in labels.items())
    annotations = dict(notice.annotations)
    return {
        "version": "4",
        "groupKey": f"{{}}:{{{group}}}",
        "truncatedAlerts": 0,
        "status": notice.status,
        "receiver": _RECEIVER,
        "groupLabels": labels,
        "commonLabels": labels,
        "commonAnnotations": annotations,
        "externalURL": page_url,
        "alerts": [
            {
                "status": notice.status,
                "labels": labels,
                "annotations": annotations,
                "startsAt": time_text(notice.starts_ns),
                "endsAt": time_text(notice.ends_ns) if notice.ends_ns else _NO_TIME,
                "generatorURL": page_url,
                "fingerprint": fingerprint(labels),
            }
        ],
    }


def time_text(time_ns: int) -> str:
    """Return a time as in RFC 3339, in UTC and to the second."""
    moment = datetime.fromtimestamp(time_ns // NS_PER_S, UTC)
    return moment.isoformat().replace("+00:00", "Z")


def fingerprint(labels: Mapping[str, str]) -> str:
    """Return what stands for an alert's labels, as Alertmanager computes it."""
    value = _FNV_OFFSET
    for pair in sorted(labels.items()):
        for text in pair:
            for byte in (*text.encode(errors="replace"), 0xFF):
                value = (value ^ byte) * _FNV_PRIME % 2**64
    return f"{value:016x}"


@final
class Webhook:
    """Calls the addresses that it is given, and no others: no proxy, no redirection."""

    def __init__(self) -> None:
        self._client: httpx.AsyncClient | None = None

    async def post(self, url: str, content: object) -> None:
        """Send a message and return once it is confirmed.

        Raises:
            UnconfirmedError: It is not; says why, without what may be secret in `url`.
            UnreachableError: There is no answer, or one that others would get as well.
        """
        import httpx  # noqa: PLC0415  # a quarter of a second, only if there is a webhook

        if self._client is None:
            self._client = await asyncio.to_thread(
                lambda: httpx.AsyncClient(timeout=TIMEOUT_S, trust_env=False)
            )
        place = urlsplit(url)
        port = f":{place.port}" if place.port else ""
        told = f"{place.scheme}://{place.hostname}{port}"
        try:
            # What it answers is of no interest, and may be long.
            async with self._client.stream(
                "POST",
                url,
                # In ASCII, for the text of a span may hold what UTF-8 does not.
                content=json.dumps(content),
                headers={"Content-Type": "application/json"},
            ) as response:
                status = response.status_code
        except (httpx.HTTPError, httpx.InvalidURL, ValueError) as error:
            cause = str(error).replace(url, told) or type(error).__name__
            raise UnreachableError(f"{told} cannot be reached: {cause}") from error
        if status >= _SERVER_ERROR or status == _TOO_MANY:
            raise UnreachableError(f"{told} answered {status}")
        if not response.is_success:
            raise UnconfirmedError(f"{told} answered {status}")

    async def aclose(self) -> None:
        """Close the connections."""
        if self._client is not None:
            await self._client.aclose()
