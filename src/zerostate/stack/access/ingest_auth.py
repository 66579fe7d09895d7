"""Authentication of OTLP export requests."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Protocol, final

from zerostate.stack.access.tokens import Token, Tokens, session_of_candidate


@dataclass(frozen=True, slots=True)
class AuthFailure:
    http_status: int
    rpc_code: int
    message: str


UNAUTHENTICATED: Final = (401, 16)
PERMISSION_DENIED: Final = (403, 7)


class Authenticator(Protocol):
    """An authenticator that runs before the request body is read."""

    def deny(self, headers: Mapping[str, str]) -> AuthFailure | None:
        """Return an `AuthFailure`, or None to allow the request. Header names are lower-case."""


@final
class TokenAuthenticator:
    """An `Authenticator` that requires a bearer token with write permission."""

    def __init__(self, tokens: Tokens) -> None:
        self._tokens = tokens

    def deny(self, headers: Mapping[str, str]) -> AuthFailure | None:
        session = session_of_candidate(bearer_secret(headers))
        token = self._tokens.find_session(session)
        if token is None and (expired := self._tokens.find_expired(session)):
            return AuthFailure(*UNAUTHENTICATED, expiry_message(expired))
        if token is None:
            return AuthFailure(
                *UNAUTHENTICATED,
                "missing or invalid token; set OTEL_EXPORTER_OTLP_HEADERS="
                '"Authorization=Bearer%20TOKEN" on the client; to create a token, run '
                "`zerostate token add NAME --write` on the stack's host",
            )
        if "write" not in token.permissions:
            return AuthFailure(
                *PERMISSION_DENIED,
                f"token {token.name} is read-only and cannot send spans"
                if token.permissions == {"read"}
                else f"token {token.name} lacks the write permission",
            )
        return None


def expiry_message(token: Token) -> str:
    return (
        f"token {token.name} expired at {token.expiry_text}; "
        "create a new one with `zerostate token add` on the stack's host"
    )


def bearer_secret(headers: Mapping[str, str]) -> str:
    """Return the bearer token in the ``Authorization`` header (RFC 6750), or ""."""
    scheme, _, secret = headers.get("authorization", "").partition(" ")
    return secret.strip() if scheme.lower() == "bearer" else ""
