"""Webhook client that uses Alertmanager's payload format, with one group per alert."""

import asyncio
import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, final
from urllib.parse import urlsplit

from zerostate.stack.alerts.evaluation import Notification
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    import httpx

TIMEOUT_S: Final = 10.0

_SERVER_ERROR: Final = 500
_TOO_MANY_REQUESTS: Final = 429
_RECEIVER: Final = "webhook"
_ZERO_TIME: Final = "0001-01-01T00:00:00Z"
"""Alertmanager's value for an unset timestamp."""

_FNV_OFFSET: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3
"""Parameters of the 64-bit FNV-1a hash."""


class DeliveryError(Exception):
    """The webhook did not acknowledge a notification."""


class UnreachableError(DeliveryError):
    """The webhook is down or overloaded, so other notifications would also fail."""


def build_payload(notice: Notification, page_url: str, link: str) -> dict[str, object]:
    """Build the payload in version 4 of Alertmanager's webhook format."""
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
                "startsAt": format_time(notice.starts_ns),
                "endsAt": format_time(notice.ends_ns) if notice.ends_ns else _ZERO_TIME,
                "generatorURL": link,
                "fingerprint": fingerprint(labels),
            }
        ],
    }


def format_time(time_ns: int) -> str:
    """Format a timestamp as RFC 3339, in UTC with second precision."""
    moment = datetime.fromtimestamp(time_ns // NS_PER_S, UTC)
    return moment.isoformat().replace("+00:00", "Z")


def fingerprint(labels: Mapping[str, str]) -> str:
    """Return Alertmanager's fingerprint of a label set."""
    value = _FNV_OFFSET
    for pair in sorted(labels.items()):
        for text in pair:
            for byte in (*text.encode(errors="replace"), 0xFF):
                value = (value ^ byte) * _FNV_PRIME % 2**64
    return f"{value:016x}"


@final
class Webhook:
    """An HTTP client for webhooks that ignores proxy settings and redirects."""

    def __init__(self) -> None:
        self._client: httpx.AsyncClient | None = None

    async def post(self, url: str, content: object) -> None:
        """Send `content` as JSON and wait for a 2xx response.

        Error messages omit the parts of `url` that may be secret.

        Raises:
            UnreachableError: The request failed, or the status was 429 or 5xx.
            UnconfirmedError: The response had any other non-2xx status.
        """
        import httpx  # noqa: PLC0415  # takes 0.25 s to import

        if self._client is None:
            self._client = await asyncio.to_thread(
                lambda: httpx.AsyncClient(timeout=TIMEOUT_S, trust_env=False)
            )
        parts = urlsplit(url)
        port = f":{parts.port}" if parts.port else ""
        origin = f"{parts.scheme}://{parts.hostname}{port}"
        try:
            # Stream, so that the unused and possibly large body is not read.
            async with self._client.stream(
                "POST",
                url,
                # ASCII-only JSON, because span data may contain unpaired surrogates.
                content=json.dumps(content),
                headers={"Content-Type": "application/json"},
            ) as response:
                status = response.status_code
        except (httpx.HTTPError, httpx.InvalidURL, ValueError) as error:
            cause = str(error).replace(url, origin) or type(error).__name__
            raise UnreachableError(f"{origin} is unreachable: {cause}") from error
        if status >= _SERVER_ERROR or status == _TOO_MANY_REQUESTS:
            raise UnreachableError(f"{origin} returned HTTP {status}")
        if not response.is_success:
            raise DeliveryError(f"{origin} returned HTTP {status}")

    async def aclose(self) -> None:
        if self._client is not None:
            await self._client.aclose()
