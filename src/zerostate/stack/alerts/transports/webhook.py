"""The HTTP connection to a destination."""

import asyncio
import json
from http import HTTPStatus
from typing import Final, final

from zerostate.errors import ConfigError
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.pipelines.exporters.http_client import HttpClient
from zerostate.stack.pipelines.exporters.sending import RetryableError

TIMEOUT_S: Final = 10.0

_THROTTLED_S: Final = 5.0
"""The delay after a status of 429 without ``Retry-After``."""


class DeliveryError(Exception):
    """A destination did not accept a message. Nothing is sent to it for `after_s`."""

    def __init__(self, problem: str, after_s: float = 0) -> None:
        super().__init__(problem)
        self.after_s = after_s


class UnreachableError(DeliveryError):
    """There was no response, so the message itself is probably not the cause."""


@final
class Webhook:
    def __init__(self, destination: Destination) -> None:
        self._settings, self._url = destination.settings, destination.endpoint
        self._client: HttpClient | None = None

    async def post(self, content: object) -> None:
        """Send `content` as JSON and wait for a 2xx response.

        Raises:
            DeliveryError: The request failed. The message contains no secret.
        """
        # ASCII-only JSON, because span data may contain unpaired surrogates.
        body = json.dumps(content).encode()
        try:
            if self._client is None:
                self._client = await asyncio.to_thread(self._connect)
            client = self._client
            reply = await client.post(body, {"Content-Type": "application/json"})
        except (RetryableError, ConfigError) as error:
            raise UnreachableError(str(error)) from error
        if not reply.is_success:
            is_throttled = reply.status == HTTPStatus.TOO_MANY_REQUESTS
            raise DeliveryError(
                f"{client.origin} returned HTTP {reply.status}",
                reply.retry_after_s or (_THROTTLED_S if is_throttled else 0),
            )

    async def aclose(self) -> None:
        if self._client is not None:
            await self._client.aclose()

    def _connect(self) -> HttpClient:
        settings = self._settings
        try:
            return HttpClient(
                self._url,
                headers=settings.headers,
                tls=settings.tls,
                proxy_url=settings.proxy_url,
                timeout_s=TIMEOUT_S,
            )
        except (ValueError, ImportError) as error:
            # The text of the error may contain the proxy's password.
            raise ConfigError(
                "unsupported proxy; check HTTP_PROXY, HTTPS_PROXY and ALL_PROXY"
            ) from error
