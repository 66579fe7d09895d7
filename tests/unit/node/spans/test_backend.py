"""The identity of a backend, and its private comparison."""

from dataclasses import dataclass, field
from ipaddress import ip_address
from types import SimpleNamespace

import pytest

from zerostate import TelemetryConfig
from zerostate.errors import WireError
from zerostate.node.spans.backend import Backend
from zerostate.node.spans.equality import EqualityTest
from zerostate.p2p.host import ConnectionPath
from zerostate.telemetry.settings.effective import resolve

NAMES = {"localhost": "127.0.0.1", "collector": "10.0.0.9", "example.org": "1.2.3.4"}


@dataclass
class Host:
    """A fake `HostNetwork`, which `sees` the other peer at an address."""

    address: str
    sees: str
    machine: str = ""
    routes: dict = field(default_factory=dict)

    async def resolve(self, host):
        if host == "unknown":
            raise OSError
        return [ip_address(NAMES.get(host.rstrip("."), host))]

    def source(self, destination):
        return ip_address(self.routes.get(str(destination), self.address))

    def namespace(self, kind="net"):
        return f"{self.machine or self.address} {kind}"

    async def identity(self, endpoint, name=None, **settings):
        config = resolve(TelemetryConfig(otlp_endpoint=endpoint, **settings))
        address = f"/ip4/{self.sees}/tcp/1" if self.sees else "/p2p/hub/p2p-circuit"
        path = ConnectionPath(relay=None, address=address, dialled=True)
        return await Backend(config, name, None, self).identity(path)


PAIRS = {
    "host": (Host("10.0.0.1", "127.0.0.1"), Host("10.0.0.1", "10.0.0.1")),
    "lan": (Host("10.0.0.1", "10.0.0.2"), Host("10.0.0.2", "10.0.0.1")),
    "nat": (Host("10.0.0.1", "192.168.0.2"), Host("10.0.0.2", "192.168.0.1")),
    "relay": (Host("10.0.0.1", "", "a"), Host("10.0.0.1", "", "b")),
    "vpn": (
        Host("10.8.0.1", "10.8.0.2", routes={"10.0.0.9": "10.0.0.1"}),
        Host("10.8.0.2", "10.8.0.1", routes={"10.0.0.9": "10.0.0.2"}),
    ),
}


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        ("localhost:4318", "http://127.0.0.1:4318/", {"host"}),
        ("localhost:4318", "localhost:4319", set()),
        ("collector:4318", "collector:4318", {"host", "lan"}),
        ("https://Example.org", "https://example.org:443", set(PAIRS)),
        ("https://example.org/a", "https://example.org/b", set()),
        ("unknown:4318", "unknown:4318", set()),
    ],
)
async def test_identities_are_equal_only_where_the_endpoint_means_the_same(
    one, other, expected
):
    equal = set()
    for name, (first, second) in PAIRS.items():
        identity = await first.identity(one)
        if identity is not None and identity == await second.identity(other):
            equal.add(name)

    assert equal == expected


async def test_identity_depends_on_credentials_unless_it_is_named():
    host = PAIRS["lan"][0]
    for name, count in (None, 2), ("ours", 1):
        identities = {
            await host.identity("https://example.org", name, headers={"api-key": key})
            for key in "ab"
        }
        assert len(identities) == count


def test_backend_is_failing_until_an_export_succeeds():
    durations = {}
    stats = SimpleNamespace(destinations={"otlp": SimpleNamespace(durations=durations)})
    backend = Backend(None, None, lambda: stats)
    states = [backend.is_failing()]
    for error_type in "refused", "refused", "":
        durations[error_type] = SimpleNamespace(count=1)
        states.append(backend.is_failing())

    assert states == [False, True, True, False]
    durations[""] = durations["refused"] = SimpleNamespace(count=2)
    assert backend.is_failing()


@pytest.mark.parametrize(
    ("value", "member", "requester", "is_equal"),
    [
        ("x", "bob", "alice", True),
        ("y", "bob", "alice", False),
        ("x", "carol", "alice", False),
        ("x", "alice", "bob", False),
    ],
)
@pytest.mark.threat("endpoint-guessing")
def test_equality_test_is_bound_to_value_peers_and_exchange(
    value, member, requester, is_equal
):
    first, second = (EqualityTest("x", member="bob", requester="alice") for _ in "12")
    response = EqualityTest(value, member=member, requester=requester).respond(
        first.point
    )

    assert first.is_equal(response) == is_equal
    assert not second.is_equal(response)


@pytest.mark.parametrize("point", [b"short", bytes(32), b"\x01" + bytes(31)])
def test_equality_test_rejects_invalid_points(point):
    test = EqualityTest("x", member="bob", requester="alice")
    for method in test.respond, test.is_equal:
        with pytest.raises(WireError):
            method(point)
