"""The permissions of an admitted request beyond the one that its route needs."""

from collections.abc import Callable
from typing import Final

from starlette.types import Scope

from zerostate.stack.access.tokens import Permission

_KEY: Final = "zerostate.denials"


def attach_denials(scope: Scope, explain: Callable[[Permission], str]) -> None:
    """Enable `denial` for a request."""
    scope[_KEY] = explain


def denial(scope: Scope, permission: Permission) -> str:
    """Return why the sender of a request lacks `permission`, or an empty string."""
    explain: Callable[[Permission], str] | None = scope.get(_KEY)
    return explain(permission) if explain else ""
