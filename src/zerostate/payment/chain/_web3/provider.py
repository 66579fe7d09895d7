"""Sends requests to a node, and tells temporary refusals from permanent ones.

Providers use different texts and codes for the same refusal, so both are checked. This
happens before web3 reads the answer, because it takes some refusals for those of a
contract. All texts here are in lower case.
"""

import json
from typing import Any, Final, final

import requests
from typing_extensions import override
from web3 import HTTPProvider
from web3.types import RPCEndpoint, RPCResponse

from zerostate.errors import ChainUnreachableError
from zerostate.payment.chain.node import SendOutcome

MAX_TEXT: Final = 200
"""How much of a node's message we quote, in characters."""

LOGS_METHOD: Final = "eth_getLogs"
"""Nodes refuse this for too many blocks or events, with any code. That is not
temporary."""

TOO_MANY_REQUESTS: Final = 429
"""HTTP's status, which some providers also use as JSON-RPC's code."""

REVERTED: Final = "execution reverted"
NO_MONEY: Final = ("insufficient funds", "insufficient balance")

# The messages of geth, anvil, Erigon, Nethermind, Besu and Reth. The codes do not help:
# all of them are -32000 or similar.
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
"""Limit exceeded, and an internal error."""

_TOO_FAST: Final = (
    "too many requests",
    "rate limit",
    "request rate",
    "per second",
    "/sec",
    "throughput",
)
_NOT_YET: Final = ("header not found", "indexing is in progress")
_TEMPORARY: Final = (
    *_TOO_FAST,
    *_NOT_YET,
    "limit exceeded",
    "temporarily",
    "try again",
    "timed out",
    "timeout",
)


def send_outcome(error: object) -> SendOutcome | None:
    """Return what a refusal of a transaction means; None if it is an error."""
    text = text_of(error).lower()
    for words, outcome in _OUTCOMES:
        if any(word in text for word in words):
            return outcome
    return None


def is_temporary(method: str, error: object) -> bool:
    """Whether the same request may succeed a moment later.

    Args:
        method: The method of the request.
        error: JSON-RPC's error object.
    """
    text = text_of(error).lower()
    code = error.get("code") if isinstance(error, dict) else None
    if method == LOGS_METHOD:
        words = (*_TOO_FAST, *_NOT_YET)
        return code == TOO_MANY_REQUESTS or any(word in text for word in words)
    if is_revert(error) or any(word in text for word in NO_MONEY):
        return False
    if send_outcome(error) is not None:
        return False
    return code in _BUSY_CODES or any(word in text for word in _TEMPORARY)


def is_revert(error: object) -> bool:
    """Whether the contract refused."""
    return "revert" in text_of(error).lower()


def text_of(error: Any) -> str:  # noqa: ANN401  # JSON
    """Return the node's error message."""
    text = error.get("message") if isinstance(error, dict) else error
    return str(text or "")[:MAX_TEXT]


class BusyError(ChainUnreachableError):
    """The node refuses temporarily: the same request may succeed a moment later."""


@final
class Provider(HTTPProvider):
    """Sends requests to one node, and raises BusyError for temporary refusals."""

    @override
    def make_request(self, method: RPCEndpoint, params: Any) -> RPCResponse:
        try:
            response = super().make_request(method, params)
        except requests.HTTPError as exc:
            response = _refusal(method, exc)
        error = _error_in(response)
        if error and is_temporary(method, error):
            raise BusyError(f"the node refuses temporarily: {text_of(error)}")
        has_text = isinstance(error, dict) and isinstance(error.get("data", ""), str)
        if isinstance(error, dict) and not has_text and not is_revert(error):
            # web3 takes any error for a revert if this is not text.
            del error["data"]
        return response


def _refusal(method: str, exc: requests.HTTPError) -> RPCResponse:
    """Return the error of an HTTP error response, as if its status were 200."""
    if exc.response is None:
        raise exc
    status = exc.response.status_code
    try:
        answer = json.loads(exc.response.content)
    except (ValueError, RecursionError):
        answer = None
    if error := _error_in(answer):
        return _error(error)
    if status in _BUSY_STATUS:
        raise BusyError(f"the node refuses temporarily: HTTP {status}") from exc
    if method == LOGS_METHOD and status in _CLIENT_ERRORS:
        # From a gateway that finds the answer too large (413), or the request (400).
        return _error({"code": status, "message": f"HTTP {status}"})
    raise exc


def _error_in(answer: object) -> object:
    # Typed as an object, but a node can send anything.
    return answer.get("error") if isinstance(answer, dict) else None


def _error(error: Any) -> RPCResponse:  # noqa: ANN401  # JSON
    return {"jsonrpc": "2.0", "id": 0, "error": error}
