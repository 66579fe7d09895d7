"""The database system and the address of Redis Cluster's commands.

The instrumentation takes both from a client's connection pool, which a cluster's client
lacks. The address is the configured one, whichever node serves a command, so that the
cluster is one dependency.
"""

# ruff: noqa: ANN401, SLF001  # the client is optional, and its instrumentation has no public hook

import functools
import sys
from contextlib import suppress
from operator import attrgetter
from types import SimpleNamespace
from typing import Any, Final

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.private_patches import can_patch

_MODULES: Final = ("redis.cluster", "redis.asyncio.cluster")
_CLIENT: Final = "_zerostate_client"
"""The attribute of a pipeline for its client."""


def describe_clusters(instrumentation: Any) -> None:
    """Make the instrumentation's module treat a cluster's client like that of one server."""
    if not can_patch(instrumentation):
        return
    # The instrumentation has imported those that this release of the client has.
    modules = [sys.modules[name] for name in _MODULES if name in sys.modules]
    clients = tuple(module.RedisCluster for module in modules)
    for kind in clients:
        _link_pipelines(kind)
    set_attributes = instrumentation._set_connection_attributes

    def set_cluster_attributes(span: Any, connection: Any, *args: Any) -> None:
        client = getattr(connection, _CLIENT, connection)
        if isinstance(client, clients):
            with suppress(AttributeError, TypeError, ValueError):  # a test's fake
                connection = _as_single_server(client)
        set_attributes(span, connection, *args)

    instrumentation._set_connection_attributes = set_cluster_attributes


def _link_pipelines(kind: Any) -> None:
    create = kind.pipeline

    @functools.wraps(create)
    def pipeline(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        with HIDDEN_FRAME:
            created = create(self, *args, **kwargs)
        with suppress(AttributeError):  # a class with slots
            setattr(created, _CLIENT, self)
        return created

    kind.pipeline = pipeline


def _as_single_server(client: Any) -> object:
    # Some releases have only the manager's nodes, which it replaces by those it finds.
    nodes = getattr(client, "startup_nodes", None)
    nodes = nodes or list(client.nodes_manager.startup_nodes.values())
    node = min(nodes, key=attrgetter("name"))
    pool = SimpleNamespace(connection_kwargs={"host": node.host, "port": node.port})
    return SimpleNamespace(connection_pool=pool)
