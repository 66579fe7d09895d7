"""The names of callees."""

import pytest

from zerostate.trace_analysis.reading.call_peers import Peer


@pytest.mark.parametrize(
    ("attributes", "name"),
    [
        ({}, ""),
        ({"service.peer.name": "bank", "db.system": "redis", "server.address": "a"}, "bank"),
        ({"peer.service": "bank"}, "bank"),
        ({"server.address": "Bank", "server.port": 81}, "bank:81"),
        ({"server.address": "Bank", "server.port": 443}, "bank"),
        ({"net.peer.name": "bank", "net.peer.port": 81}, "bank:81"),
        ({"network.peer.address": "10.0.0.1", "network.peer.port": 81}, "10.0.0.1:81"),
        ({"net.sock.peer.addr": "::1", "net.sock.peer.port": 81}, "[::1]:81"),
        ({"net.peer.ip": "[::1]"}, "[::1]"),
        ({"server.address": "bank:81"}, "bank:81"),
        ({"server.port": 81}, ""),
        ({"peer.id": "12D3KooW"}, "12D3KooW"),
        ({"server.address": "/run/DB.sock", "server.port": 81}, "/run/DB.sock"),
        ({"url.full": "https://ann:pw@Bank:443/a"}, "bank"),
        ({"http.url": "http://bank:81/a", "server.address": "bank"}, "bank:81"),
        ({"url.full": "http://bank/a", "server.address": "proxy", "server.port": 81}, "proxy:81"),
        ({"url.full": "/a"}, ""),
        ({"db.system.name": "redis"}, "redis"),
        ({"db.type": "sql", "db.namespace": "shop"}, "sql/shop"),
        ({"db.name": "shop", "server.address": "a"}, "db://a/shop"),
        ({"db.system": "redis", "db.redis.database_index": 0, "server.address": "a"}, "redis://a/0"),
        ({"db.system": "mysql", "out.host": "a", "out.port": 81}, "mysql://a:81"),
        ({"db.system": "mysql", "out.host": "a", "network.destination.port": 81}, "mysql://a:81"),
        ({"db.system": "mysql", "out.host": "a", "server.address": "b"}, "mysql://b"),
        ({"out.host": "a"}, ""),
    ],
)  # fmt: skip
def test_peer_is_named_by_service_database_or_address(attributes, name):
    assert Peer.of(attributes).name == name


def test_missing_fields_of_a_peer_are_empty():
    assert Peer.of({}) == Peer()
