"""Waits for a connection whose spans have only a part of the database's address."""

import pytest

from kit.stack.incidents import causes
from kit.stack.recording import Recording
from zerostate.stack.otlp import SpanKind

_POOL = {"db.system.name": "postgresql", "server.address": "db"}
_QUERY = _POOL | {
    "server.port": 5432,
    "db.namespace": "shop",
    "db.query.text": "select name from items",
}
_POOL_SIZE = 10
_LOCKED_S = range(300, 360)


def _locked_table(pool):
    """Return requests of which the first wait for a lock, and the others for the pool."""
    spans = Recording()
    for at in range(420):
        wait_s, query_s = 0.001, 0.002
        if at in _LOCKED_S[:_POOL_SIZE]:
            query_s = _LOCKED_S.stop - at
        elif at in _LOCKED_S:
            wait_s = _LOCKED_S.stop - at
        request = spans.add("api GET /items", at, wait_s + query_s + 0.001)
        call = {"parent": request, "kind": SpanKind.CLIENT}
        spans.add("api pg-pool.connect", at, wait_s, facts=pool, **call)
        spans.add("api SELECT", at + wait_s, query_s, facts=_QUERY, **call)
    return spans


@pytest.mark.parametrize(
    "pool", [_POOL, {"db.system.name": "postgresql"}], ids=["no port", "no host"]
)
def test_wait_for_a_connection_belongs_to_the_queried_database(pool):
    [incident] = _locked_table(pool).incidents(430)

    assert causes(incident) == ["postgresql://db:5432/shop"]


def test_wait_for_a_connection_to_another_host_keeps_its_address():
    incidents = _locked_table(_POOL | {"server.address": "d"}).incidents(430)

    assert any("postgresql://d" in causes(each) for each in incidents)
