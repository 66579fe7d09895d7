"""The HTTP connection to a destination."""

import asyncio
import html
import json
import re
from http import HTTPStatus
from typing import Final, final

from zerostate.errors import ConfigError
from zerostate.stack.alerts.addresses import FORBIDDEN_HOST, is_forbidden
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.transports.explanations import explain_error, explain_status
from zerostate.stack.alerts.transports.failures import (
    DeliveryError,
    UnreachableError,
    quotable,
)
from zerostate.stack.pipelines.exporters.http_client import HttpClient, Reply
from zerostate.stack.pipelines.exporters.sending import RetryableError

TIMEOUT_S: Final = 10.0

_THROTTLED_S: Final = 5.0
"""The delay after a status of 429 without ``Retry-After``."""

_TEMPORARY: Final = (
    HTTPStatus.REQUEST_TIMEOUT,
    HTTPStatus.CONFLICT,
    HTTPStatus.LOCKED,
    HTTPStatus.TOO_EARLY,
    HTTPStatus.TOO_MANY_REQUESTS,
)
"""The client errors that may pass by themselves."""

_ABOUT_DESTINATION: Final = (
    HTTPStatus.UNAUTHORIZED,
    HTTPStatus.NOT_FOUND,
    HTTPStatus.METHOD_NOT_ALLOWED,
    HTTPStatus.PROXY_AUTHENTICATION_REQUIRED,
    HTTPStatus.GONE,
)
"""403 is not among them, because firewalls return it for the text of a single message."""

_REASON_KEYS: Final = ("description", "message", "error")
"""The fields in which Telegram, Discord, and ntfy and Teams give their reasons."""

_TEAMS_FAILURE: Final = re.compile(
    rb'[\s"]*(Webhook message delivery failed|Microsoft Teams endpoint returned HTTP error)'
)


@final
class Webhook:
    def __init__(self, destination: Destination) -> None:
        self._destination = destination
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
        except RetryableError as error:
            if not self._destination.is_saved:
                raise UnreachableError(str(error)) from error
            raise self._unreachable(explain_error(error)) from None
        except ConfigError as error:
            raise UnreachableError(str(error)) from error
        checks_body = self._destination.traits.checks_response_body
        if not reply.is_success or (checks_body and _denies_success(reply.body)):
            raise self._failure(client.origin, reply)

    def _failure(self, origin: str, reply: Reply) -> DeliveryError:
        status = _effective_status(reply)
        is_throttled = status == HTTPStatus.TOO_MANY_REQUESTS
        is_client_error = status < HTTPStatus.INTERNAL_SERVER_ERROR
        kind = UnreachableError if status in _ABOUT_DESTINATION else DeliveryError
        remark = " without an acknowledgement" if reply.is_success else ""
        if self._destination.is_saved:
            reason = explain_status(status, self._destination.kind)
        else:
            reason = quotable(_reason(reply.body), self._destination)
        return kind(
            f"{origin} returned HTTP {reply.status}{remark}",
            reply.retry_after_s or (_THROTTLED_S if is_throttled else 0),
            reason=reason,
            is_permanent=is_client_error and status not in _TEMPORARY,
        )

    def _unreachable(self, explanation: str) -> UnreachableError:
        return UnreachableError(f"cannot reach {self._destination.host}: {explanation}")

    def _check_peer(self, address: str) -> None:
        # A name can resolve to another address each time, so the connection is checked.
        if is_forbidden(address):
            raise self._unreachable(FORBIDDEN_HOST)

    async def aclose(self) -> None:
        if self._client is not None:
            await self._client.aclose()

    def _connect(self) -> HttpClient:
        settings, is_saved = self._destination.settings, self._destination.is_saved
        try:
            return HttpClient(
                self._destination.endpoint,
                headers=settings.headers,
                tls=settings.tls,
                proxy_url=settings.proxy_url,
                timeout_s=TIMEOUT_S,
                follows_redirects=not is_saved,
                check_peer=self._check_peer if is_saved else None,
            )
        except (ValueError, ImportError) as error:
            # The text of the error may contain the proxy's password.
            raise ConfigError(
                "unsupported proxy; check HTTP_PROXY, HTTPS_PROXY and ALL_PROXY"
            ) from error


def _effective_status(reply: Reply) -> int:
    """Return the status, or the one that Teams reports in the text of a 2xx response."""
    is_wrapped = reply.is_success and _TEAMS_FAILURE.match(reply.body)
    inner = re.search(rb"HTTP error ([45]\d\d)", reply.body) if is_wrapped else None
    return int(inner[1]) if inner else reply.status


def _denies_success(body: bytes) -> bool:
    """Recognise a proxy's sign-in page, and the errors that some chats send with HTTP 200."""
    if body.lstrip().lower().startswith((b"<!doctype html", b"<html")):
        return True
    if _TEAMS_FAILURE.match(body):
        return True
    try:
        value = json.loads(body)
    except (ValueError, RecursionError):
        return False
    match value:
        case {"ok": False} | {"success": False}:
            return True
        case {"errcode": int(code)} | {"code": int(code)}:
            return code >= HTTPStatus.BAD_REQUEST
    return False


def _reason(body: bytes) -> str:
    """Return the explanation in a response of JSON, HTML or plain text."""
    text = body.decode(errors="replace").strip()
    if text.startswith("<"):
        title = re.search(r"<title>([^<]*)", text, re.IGNORECASE)
        return html.unescape(title[1] if title else re.sub(r"<[^<>]*>", " ", text))
    try:
        value = json.loads(text)
        while isinstance(value, dict) and any(map(value.get, _REASON_KEYS)):
            value = next(filter(None, map(value.get, _REASON_KEYS)))
        # Encoding it again removes the optional escapes, in which a secret could hide.
        return (
            value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
        )
    except (ValueError, RecursionError):
        return text
