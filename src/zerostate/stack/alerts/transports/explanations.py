"""Explanations of failed requests that contain no text from the receiver.

Whoever may save a destination chooses its server, and must not be able to read the
responses of servers that only the stack can reach.
"""

import socket
import ssl
from collections.abc import Iterator
from http import HTTPStatus
from typing import Final

_REVOKED: Final = "the address is incomplete, or its webhook was deleted"

_NTFY_CREDENTIALS: Final = (
    "the credentials are missing or wrong, or may not publish to this topic; put "
    "USER:PASSWORD@ or :TOKEN@ before the host, or ?auth=VALUE after the topic"
)

_BY_STATUS: Final[dict[int, str]] = {
    HTTPStatus.UNAUTHORIZED: "the token in the address is wrong or missing",
    HTTPStatus.FORBIDDEN: "the address is revoked, or may not post to this channel",
    HTTPStatus.NOT_FOUND: _REVOKED,
    HTTPStatus.METHOD_NOT_ALLOWED: "the address is not that of a webhook",
    HTTPStatus.PROXY_AUTHENTICATION_REQUIRED: "the proxy requires credentials",
    HTTPStatus.GONE: "the channel was archived, or its webhook was deleted",
    HTTPStatus.TOO_MANY_REQUESTS: "the receiver's rate limit is reached",
}

_BY_STATUS_CLASS: Final = {
    2: "the response reports an error or is a web page; check the address",
    3: "redirects are not followed; use the final address",
    4: "the receiver rejected the message; check the address and its kind",
}

_BY_CAUSE: Final = (
    (TimeoutError, "the request timed out"),
    (socket.gaierror, "the host name cannot be resolved"),
    (ssl.SSLCertVerificationError, "its TLS certificate is not trusted"),
    (ssl.SSLError, "the TLS handshake failed"),
    (ConnectionRefusedError, "the connection was refused"),
)


def explain_status(status: int, kind: str) -> str:
    if kind == "ntfy" and status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        return _NTFY_CREDENTIALS
    by_class = _BY_STATUS_CLASS.get(status // 100, "the receiver has an internal error")
    return _BY_STATUS.get(status, by_class)


def explain_error(error: BaseException) -> str:
    """Explain why a request had no response."""
    causes = list(_causes(error))
    for kind, explanation in _BY_CAUSE:
        if any(isinstance(each, kind) for each in causes):
            return explanation
    return "the connection failed, or the response is not HTTP"


def _causes(error: BaseException) -> Iterator[BaseException]:
    yield error
    # A host with several addresses has an error for each.
    for each in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
        yield from _causes(each)
    if cause := error.__cause__ or error.__context__:
        yield from _causes(cause)
