"""Who may send spans to a port."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Protocol, final

from zerostate.stack.access.tokens import Tokens


@dataclass(frozen=True, slots=True)
class Denial:
    """Why a sender is turned away, with the codes of HTTP and gRPC."""

    http_status: int
    rpc_code: int
    message: str


UNAUTHENTICATED: Final = (401, 16)
PERMISSION_DENIED: Final = (403, 7)


class Gate(Protocol):
    """Decides about each request before any of its body is read."""

    def deny(self, headers: Mapping[str, str]) -> Denial | None:
        """Return why a request with these headers is refused; None to let it in.

        Args:
            headers: By names in lower case.
        """


@final
class TokenGate:
    """Lets in who shows a token that may write."""

    def __init__(self, tokens: Tokens) -> None:
        """Ask for `tokens`."""
        self._tokens = tokens

    def deny(self, headers: Mapping[str, str]) -> Denial | None:
        """See `Gate.deny`."""
        token = self._tokens.find(bearer_secret(headers))
        if token is None:
            return Denial(
                *UNAUTHENTICATED,
                "this port takes spans only with a token: set OTEL_EXPORTER_OTLP_HEADERS="
                '"Authorization=Bearer%20TOKEN" for the sender; on the stack\'s machine, '
                "`zerostate token add NAME --write` makes a token",
            )
        if "write" not in token.permissions:
            return Denial(
                *PERMISSION_DENIED,
                f"the token {token.name} may read, and not send spans",
            )
        return None


def bearer_secret(headers: Mapping[str, str]) -> str:
    """Return the secret in an ``Authorization`` header (RFC 6750), or nothing."""
    scheme, _, secret = headers.get("authorization", "").partition(" ")
    return secret.strip() if scheme.lower() == "bearer" else ""
