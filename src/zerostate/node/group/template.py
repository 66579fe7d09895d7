"""The commented configuration file that ``node init`` and ``node join`` write."""

import ipaddress
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from zerostate.errors import ConfigError
from zerostate.ids import PeerId
from zerostate.node.group.roster import MAX_MEMBERS
from zerostate.p2p.address import check_announce_address

_RELAY_LIMITS: Final = f"""\
# Relay limits for trusted members: a day and 1 TiB per relayed connection.
[p2p]
relay_circuit_s = 86400
relay_circuit_bytes = {1 << 40}
relay_max_reservations = {MAX_MEMBERS}
relay_max_circuits = 4096
relay_max_circuits_per_peer = {MAX_MEMBERS}"""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerOptions:
    data_dir: Path
    name: str

    port: int | None
    """Port to listen on, on all interfaces; None for outbound connections only."""

    announce: Sequence[str]
    mdns: bool

    workers: int
    """0 for a peer that only submits tasks."""

    otlp_endpoint: str | None
    ui_url: str | None

    sampling_rate: float | None = None

    chain: Mapping[str, object] | None = field(default=None, repr=False)
    """The ``chain`` setting, whose URL may contain a secret."""


def endpoint_of(text: str, default_port: int, *, option: str = "--announce") -> str:
    """Convert ``HOST``, ``HOST:PORT``, ``[IPV6]:PORT`` or a multiaddr to a multiaddr.

    Raises:
        ConfigError: `text` is none of these.
    """
    endpoint = text = text.strip()
    if not text.startswith("/"):
        host, colon, port = text.rpartition(":")
        if not colon or (":" in host and not host.endswith("]")):
            host, port = text, str(default_port)
        host = host.strip("[]")
        try:
            protocol = f"ip{ipaddress.ip_address(host).version}"
        except ValueError:
            protocol = "dns4"
        endpoint = f"/{protocol}/{host}/tcp/{port}"
    try:
        check_announce_address(endpoint)
    except ValueError as exc:
        raise ConfigError(
            f"{option}: expected HOST, HOST:PORT or a multiaddr, got {text!r} ({exc})"
        ) from exc
    return endpoint


def owner_config(options: PeerOptions, owner: PeerId, *, payment: bool) -> str:
    lines = (
        *_common(options),
        *_setting(
            "The group's owner: this peer. Non-members are denied.", "group", owner
        ),
        *_setting("Whether the group's members pay for tasks.", "payment", payment),
        *_setting("Relay connections for members behind NAT.", "relay_service", True),
        f"max_connections = {2 * MAX_MEMBERS}",
        "",
        _RELAY_LIMITS,
        *_chain(options.chain),
    )
    return "\n".join(lines) + "\n"


def member_config(
    options: PeerOptions, owner: PeerId, address: str, trace_backend: str | None = None
) -> str:
    lines = (
        *_common(options, trace_backend),
        *_setting("The group's owner. Non-members are denied.", "group", owner),
        *_setting("Peers to stay connected to.", "bootstrap", [address]),
        *_setting("Relays through which members reach this peer.", "relays", [address]),
        f"max_connections = {2 * MAX_MEMBERS}",
        *_chain(options.chain),
    )
    return "\n".join(lines) + "\n"


def _common(options: PeerOptions, trace_backend: str | None = None) -> Iterator[str]:
    listen = [] if options.port is None else [f"/ip4/0.0.0.0/tcp/{options.port}"]
    if any(text.startswith(("/ip6/", "/dns6/")) for text in options.announce):
        listen.append(f"/ip6/::/tcp/{options.port}")
    yield "# Settings of a ZeroState peer; restart it after a change."
    yield "# See NodeConfig in the manual for all settings."
    yield ""
    yield from _setting("This peer's name in traces.", "service_name", options.name)
    yield from _setting(
        "Holds the identity key, the group's roster and task results.",
        "data_dir",
        str(options.data_dir),
    )
    yield from _setting(
        'Addresses to listen on; "/ip4/0.0.0.0/tcp/4101" is all IPv4 interfaces.',
        "listen",
        listen,
    )
    yield from _setting(
        'Public addresses, such as "/dns4/peer.example.org/tcp/4101".',
        "announce",
        list(options.announce),
    )
    yield from _setting(
        "Find members on the local network by multicast DNS; requires listen.",
        "mdns",
        options.mdns,
    )
    yield from _setting(
        '["wasm"] runs the tasks of other members; [] only submits tasks.',
        "capabilities",
        ["wasm"] if options.workers else [],
    )
    yield from _setting("Concurrent tasks.", "workers", max(1, options.workers))
    yield "# Additional workers for the tasks that this peer submits itself."
    yield "# local_workers = 2"
    yield ""
    yield "# Seconds for which this peer may finish its tasks when it is asked to stop."
    yield "# drain_timeout_s = 600"
    yield ""
    yield "# Longest task that this peer accepts, in seconds; at most 86400."
    yield "# max_task_wall_s = 600"
    yield ""
    yield "# Where to export spans: the OTLP/HTTP address of `zerostate up`."
    if options.otlp_endpoint is None:
        yield '# otlp_endpoint = "http://127.0.0.1:4318"'
    else:
        yield f"otlp_endpoint = {_toml(options.otlp_endpoint)}"
    yield ""
    yield "# The same name on all peers whose spans reach that backend, and on no others."
    if trace_backend is None or options.otlp_endpoint is None:
        yield f"# trace_backend = {_toml(trace_backend or 'traces.example.org')}"
    else:
        yield f"trace_backend = {_toml(trace_backend)}"
    yield ""
    yield "# Fraction of this peer's traces to record. Jobs are always recorded above 0."
    if options.sampling_rate is None:
        yield "# sampling_rate = 0.1"
    else:
        yield f"sampling_rate = {_toml(options.sampling_rate)}"
    yield ""
    yield "# The stack's web UI, for the links that tasks and jobs print."
    if options.ui_url is None:
        yield '# jaeger_ui = "http://127.0.0.1:16686"'
    else:
        yield f"jaeger_ui = {_toml(options.ui_url)}"
    yield ""
    yield "# Serve /healthz, /readyz, /health and /metrics, without authentication."
    yield '# ops_listen = "127.0.0.1:8470"'
    yield ""


def _chain(settings: Mapping[str, object] | None) -> Iterator[str]:
    if settings is not None:
        yield ""
        yield "# The chain on which channels are funded. Add other settings above this table."
        yield "[chain]"
        yield from (f"{name} = {_toml(value)}" for name, value in settings.items())


def _setting(comment: str, name: str, value: object) -> tuple[str, ...]:
    return f"# {comment}", f"{name} = {_toml(value)}", ""


def _toml(value: object) -> str:
    # JSON strings, booleans, numbers and arrays are valid TOML, except for surrogate
    # pair escapes.
    return json.dumps(value, ensure_ascii=False)
