"""In-memory access tokens for tests."""

from zerostate.stack.access.tokens import (
    PERMISSIONS,
    Permission,
    Token,
    Tokens,
    track_hash,
)


def tokens_of(secret: str, *permissions: Permission) -> Tokens:
    """Return a set with one token, which has all permissions by default."""
    allowed = frozenset(permissions or PERMISSIONS)
    token = Token(name="anna", permissions=allowed, digest=track_hash(secret))
    return Tokens(None, [token])
