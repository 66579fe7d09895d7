"""The attributes and names that show the role of a span in its request.

This is the part of the table in `conventions` that only `roles` reads.
"""

from typing import Final

from zerostate._base.run_files import LONG_RUNNING
from zerostate.trace_analysis.reading.tables.conventions import MCP_METHOD, RPC_SYSTEM

GRAPHQL_TYPE: Final = ("graphql.operation.type",)
GRAPHQL_NAME: Final = ("graphql.operation.name",)
GRAPHQL_PATH: Final = ("graphql.field.path", "graphql.path")
SUBSCRIPTION: Final = "subscription"

UNSENT_STATUSES: Final = frozenset(("", "200", "404"))
"""The HTTP statuses that a server records if the connection closes before it responds. Koa starts with 404."""

GRAPHQL_SCOPES: Final = frozenset(("strawberry", "ariadne"))
COMPONENT: Final = ("component",)
"""In `GRAPHQL_SCOPES`, only operations and resolvers have this attribute."""

RESOLVER_BODY_NAMES: Final = frozenset(
    ("resolve sync", "resolve async", "await result")
)
"""The spans of Ariadne that get the error of an asynchronous resolver."""

PROCESS: Final = (LONG_RUNNING,)
"""The only boolean attribute of this table."""

ROLE_KEYS: Final = (
    *RPC_SYSTEM,
    *MCP_METHOD,
    *GRAPHQL_TYPE,
    *GRAPHQL_PATH,
    *COMPONENT,
    *PROCESS,
)
