"""TraceQL conditions for the spans of which a single one refutes a gap."""

from typing import Final

from zerostate.stack.selection.request_conditions import served
from zerostate.stack.selection.request_queries import any_of
from zerostate.trace_analysis import conventions as keys
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.gaps.observation import RESOURCE_KEYS


def _has(scope: str, *names: str) -> str:
    return any_of(f"{scope}.{name} != nil" for name in names)


def _has_text(scope: str, *names: str) -> str:
    return any_of(f'{scope}.{name} =~ ".+"' for name in names)


REFUTATIONS: Final = {
    GapKind.SERVER_SPANS: served(),
    GapKind.ROUTES: f"kind = server && {_has_text('span', *keys.ROUTE)}",
    GapKind.QUERIES: _has("span", *keys.DB_SYSTEM, *keys.STATEMENT),
    GapKind.STATEMENTS: _has("span", *keys.STATEMENT),
    GapKind.CALLS: f"kind = client && {_has('span', *keys.HTTP_METHOD, *keys.RPC_METHOD)}",
    **{kind: _has("resource", *names) for kind, names in RESOURCE_KEYS.items()},
}
