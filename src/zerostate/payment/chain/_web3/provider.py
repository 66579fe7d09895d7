"""HTTP provider that classifies RPC errors as transient or permanent.

Providers use different messages and codes for the same error, so both are checked. This
happens before web3 parses the response, because web3 mistakes some errors for contract
reverts. All patterns are lower case.
"""

import json
from typing import Any, Final, final

import requests
from typing_extensions import override
from web3 import HTTPProvider
from web3.types import RPCEndpoint, RPCResponse

from zerostate.errors import ChainUnreachableError
from zerostate.payment.chain.node import SendOutcome

MAX_MESSAGE_CHARS: Final = 200
"""Maximum number of characters quoted from a node's error message."""

LOGS_METHOD: Final = "eth_getLogs"
"""The log query method.

Oversized queries fail with arbitrary codes, which must not be treated as transient.
"""

TOO_MANY_REQUESTS: Final = 429
"""HTTP status that some providers also use as a JSON-RPC error code."""

REVERTED: Final = "execution reverted"
INSUFFICIENT_FUNDS: Final = ("insufficient funds", "insufficient balance")

# Messages of geth, anvil, Erigon, Nethermind, Besu and Reth. Their error codes (-32000
# or similar) do not distinguish these cases.
_OUTCOMES: Final = (
    (
        ("already known", "already imported", "alreadyknown", "known transaction"),
        SendOutcome.ACCEPTED,
    ),
    (("nonce too low", "oldnonce", "nonce is too low"), SendOutcome.NONCE_USED),
    (
        (
            "replacement transaction underpriced",
            "replacementnotallowed",
            "could not replace",
        ),
        SendOutcome.UNDERPRICED,
    ),
    (
        ("underpriced", "below minimum", "below configured minimum", "feetoolow"),
        SendOutcome.TOO_CHEAP,
    ),
)

_BUSY_STATUS: Final = frozenset({TOO_MANY_REQUESTS, 502, 503, 504})
_CLIENT_ERRORS: Final = range(400, 500)
_BUSY_CODES: Final = frozenset({TOO_MANY_REQUESTS, -32005, -32603})
"""Transient error codes: rate limited, limit exceeded and internal error."""

_RATE_LIMITED: Final = (
    "too many requests",
    "rate limit",
    "request rate",
    "per second",
    "/sec",
    "throughput",
)
_NOT_SYNCED: Final = ("header not found", "indexing is in progress")
_TEMPORARY: Final = (
    *_RATE_LIMITED,
    *_NOT_SYNCED,
    "limit exceeded",
    "temporarily",
    "try again",
    "timed out",
    "timeout",
)


def send_outcome(error: object) -> SendOutcome | None:
    """Map a transaction rejection to a `SendOutcome`, or None if unrecognised."""
    text = text_of(error).lower()
    for words, outcome in _OUTCOMES:
        if any(word in text for word in words):
            return outcome
    return None


def is_temporary(method: str, error: object) -> bool:
    """Return whether a retry of `method` may succeed after this JSON-RPC error."""
    text = text_of(error).lower()
    code = error.get("code") if isinstance(error, dict) else None
    if method == LOGS_METHOD:
        words = (*_RATE_LIMITED, *_NOT_SYNCED)
        return code == TOO_MANY_REQUESTS or any(word in text for word in words)
    if is_revert(error) or any(word in text for word in INSUFFICIENT_FUNDS):
        return False
    if send_outcome(error) is not None:
        return False
    return code in _BUSY_CODES or any(word in text for word in _TEMPORARY)


def is_revert(error: object) -> bool:
    return "revert" in text_of(error).lower()


def text_of(error: Any) -> str:  # noqa: ANN401  # JSON
    text = error.get("message") if isinstance(error, dict) else error
    return str(text or "")[:MAX_MESSAGE_CHARS]


class BusyError(ChainUnreachableError):
    """A transient RPC error; a retry may succeed."""


@final
class Provider(HTTPProvider):
    """HTTP provider that raises `BusyError` for transient errors."""

    @override
    def make_request(self, method: RPCEndpoint, params: Any) -> RPCResponse:
        try:
            response = super().make_request(method, params)
        except requests.HTTPError as exc:
            response = _from_http_error(method, exc)
        error = _error_in(response)
        if error and is_temporary(method, error):
            raise BusyError(f"RPC node is temporarily unavailable: {text_of(error)}")
        has_text = isinstance(error, dict) and isinstance(error.get("data", ""), str)
        if isinstance(error, dict) and not has_text and not is_revert(error):
            # web3 treats any error with non-string `data` as a revert.
            del error["data"]
        return response


def _from_http_error(method: str, exc: requests.HTTPError) -> RPCResponse:
    """Convert an HTTP error response into a JSON-RPC error response."""
    if exc.response is None:
        raise exc
    status = exc.response.status_code
    try:
        body = json.loads(exc.response.content)
    except (ValueError, RecursionError):
        body = None
    if error := _error_in(body):
        return _error(error)
    if status in _BUSY_STATUS:
        raise BusyError(f"RPC node is temporarily unavailable: HTTP {status}") from exc
    if method == LOGS_METHOD and status in _CLIENT_ERRORS:
        # A gateway rejected the response (413) or the request (400) as too large.
        return _error({"code": status, "message": f"HTTP {status}"})
    raise exc


def _error_in(response: object) -> object:
    # web3 types the response as a dict, but a node can send any JSON value.
    return response.get("error") if isinstance(response, dict) else None


def _error(error: Any) -> RPCResponse:  # noqa: ANN401  # JSON
    return {"jsonrpc": "2.0", "id": 0, "error": error}
