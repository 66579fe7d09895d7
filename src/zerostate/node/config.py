"""Node configuration file: schema, validation and conversion to per-layer settings."""

import re
from pathlib import Path
from typing import Annotated, Any, Final, Literal, Self, cast

from pydantic import BaseModel, ConfigDict, Field, field_validator

from zerostate._base.settings_file import read_model
from zerostate.errors import ConfigError
from zerostate.evidence.channel_update import MAX_AMOUNT
from zerostate.evidence.identity import parse_peer_id
from zerostate.execution.config import (
    DEFAULT_TASK_WALL_S,
    MAX_COMPILE_TIMEOUT_S,
    MAX_WORKERS,
    MIN_TASK_WALL_S,
    MIN_TIMEOUT_S,
)
from zerostate.execution.frames import MAX_INPUT_BYTES, MAX_MODULE_BYTES
from zerostate.execution.manifest import MAX_MEMORY_BYTES, MAX_WALL_S, MIN_MEMORY_BYTES
from zerostate.execution.manifest_constants import SEED_CAPABILITY
from zerostate.execution.priority import MAX_NICE
from zerostate.guild import GuildConfig
from zerostate.guild.config import MAX_HEARTBEAT_INTERVAL_S
from zerostate.guild.membership import EXECUTES, MAX_CAPABILITIES
from zerostate.ids import PeerId
from zerostate.node.config_checks import check_capabilities, check_chain, check_trust
from zerostate.node.group.chain import GroupChain
from zerostate.node.group.roster import BackendName, GroupSettings
from zerostate.node.ops.address import ListenAddress
from zerostate.node.storage import archive
from zerostate.node.storage.data_dir import SOCKET_NAME
from zerostate.node.storage.earnings import MAX_EARNINGS
from zerostate.p2p import P2PConfig
from zerostate.p2p.address import check_listen_address, parse_peer_address
from zerostate.p2p.config import p2p_problems
from zerostate.payment import PaymentConfig
from zerostate.payment.chain.config import chain_config, chain_id
from zerostate.payment.config import (
    MAX_TTL_S,
    MAX_WINDOW_S,
    MIN_TTL_S,
    MIN_WINDOW_S,
    USUAL_MAX_WINDOW_S,
)
from zerostate.telemetry.trust import TrustPolicy
from zerostate.units import Minor

MAX_CONFIG_BYTES: Final = 1 << 20

MAX_SOCKET_PATH_BYTES: Final = 107

MAX_EXPORT_DELAY_S: Final = 3600.0
"""Maximum `NodeConfig.export_delay_s`; older spans are useless for monitoring."""

MAX_LOOP_STUCK_S: Final = 3600.0
"""Maximum `NodeConfig.loop_stuck_after_s`; a higher value would hide a stalled node."""

_LAYERS_FIELD: Final = re.compile(r"\b(?:p2p|guild)\.(\w+)")


class NodeConfig(BaseModel):
    """Settings of one peer, loaded from a JSON or TOML file. Unknown keys are rejected."""

    model_config = ConfigDict(extra="forbid", frozen=True, str_strip_whitespace=True)

    service_name: Annotated[str, Field(min_length=1, max_length=128)]
    """``service.name`` of the peer's spans."""

    data_dir: Path
    """Directory for the peer's identity, channels and control socket."""

    listen: tuple[str, ...] = ("/ip4/127.0.0.1/tcp/0",)
    """Multiaddrs to listen on. Port 0 selects a free port."""

    announce: tuple[str, ...] = ()
    """Public addresses (``/ip4/…/tcp/…``, ``/dns4/…/tcp/…``) that lead to `listen`."""

    mdns: bool = False
    """Whether to find peers on the local network with multicast DNS."""

    group: PeerId | None = None
    """Peer id of the owner of this peer's private group. Non-members are denied."""

    payment: bool = True
    """Whether submitted tasks offer a price. A group's owner sets it for all members."""

    bootstrap: tuple[str, ...] = ()
    """Addresses (``/ip4/…/tcp/…/p2p/<peer id>``) of peers to dial at startup and to
    redial after a disconnect."""

    relays: tuple[str, ...] = ()
    """Addresses of relays through which this peer is reachable. It stays connected to
    each."""

    relay_service: bool = False
    """Whether this peer acts as a relay for other peers."""

    allow: tuple[str, ...] = ()
    """Allowlist of peer ids. If it is not empty, all other peers are denied."""

    deny: tuple[str, ...] = ()
    """Denylist of peer ids."""

    max_connections: Annotated[int, Field(ge=1, le=4096)] = 128
    """Maximum number of inbound and outbound connections. Excess connections are refused
    and counted."""

    p2p: dict[str, object] = {}
    """Additional peer-to-peer settings: the numeric and boolean fields of
    `zerostate.p2p.config.P2PConfig` that have no top-level setting."""

    known: tuple[str, ...] = ()
    """Peer ids whose traces this peer continues."""

    trust: dict[str, object] = {}
    """Trust policy for trace context from guild members, known peers and strangers: the
    fields of `zerostate.telemetry.trust.TrustPolicy`."""

    dht: bool = True
    """Whether to join the distributed hash table, which lets other peers discover this
    one by capability."""

    capabilities: tuple[str, ...] = ()
    """Capabilities that this peer offers to guilds. ``wasm`` enables task execution."""

    price_base: Annotated[int, Field(ge=0)] | None = None
    """Base price of a successful task, in minor units; set it together with
    `price_per_gigafuel`. By default, the peer accepts the price that each task offers."""

    price_per_gigafuel: Annotated[int, Field(ge=0)] | None = None
    """Price per billion units of fuel, in minor units."""

    workers: Annotated[int, Field(ge=1, le=MAX_WORKERS)] = 1
    """Number of tasks to run concurrently, each in a separate process. Further tasks
    queue at their requesters, which are served round-robin."""

    local_workers: Annotated[int, Field(ge=0, le=MAX_WORKERS)] = 0
    """Number of this peer's own tasks to run concurrently on this machine, free of charge.
    They are in addition to `workers`, and need no capability."""

    worker_nice: Annotated[int, Field(ge=0, le=MAX_NICE)] = 10
    """Increment of the nice value of the processes that compile and run tasks, so that
    they yield to other programs. 0 gives them the peer's own priority."""

    drain_timeout_s: Annotated[float, Field(ge=0, le=MAX_WALL_S)] = 0.0
    """How long an executor may finish its accepted tasks after Ctrl-C or SIGTERM, in
    seconds. A second signal stops it at once. With 0, the first one does."""

    compile_timeout_s: Annotated[
        float, Field(ge=MIN_TIMEOUT_S, le=MAX_COMPILE_TIMEOUT_S, allow_inf_nan=False)
    ] = 180.0
    """Timeout for compiling a module, in seconds. Modules are compiled one at a time, so
    this also limits how long one uncached module can delay the next."""

    max_task_wall_s: Annotated[
        float, Field(ge=MIN_TASK_WALL_S, le=MAX_WALL_S, allow_inf_nan=False)
    ] = DEFAULT_TASK_WALL_S
    """Maximum wall time that a task may request, in seconds, up to a day. The peer
    neither bids on nor accepts tasks that request more."""

    max_task_memory_bytes: Annotated[
        int, Field(ge=MIN_MEMORY_BYTES, le=MAX_MEMORY_BYTES)
    ] = MAX_MEMORY_BYTES
    """Maximum memory that a task may request, in bytes. Each of the `workers` may use
    this much."""

    max_module_bytes: Annotated[int, Field(ge=8, le=MAX_MODULE_BYTES)] = (
        MAX_MODULE_BYTES
    )
    """Maximum size of a task's module, in bytes."""

    max_input_bytes: Annotated[int, Field(ge=0, le=MAX_INPUT_BYTES)] = MAX_INPUT_BYTES
    """Maximum size of a task's input, including files, in bytes."""

    max_unpaid_tasks: Annotated[int, Field(ge=1, le=MAX_EARNINGS)] = 32
    """Credit limit per requester: the number of tasks that are in progress, or were
    completed in the last week and are unpaid. Further tasks are rejected until the
    requester pays. Peer ids are free to create, so this limits only honest peers; use
    `allow` against malicious ones."""

    spot_check_ratio: Annotated[float, Field(ge=0, le=1)] = 0.0
    """Minimum share of this peer's tasks whose results are re-executed before payment.
    It adds to the default checks, and applies even with ``--spot-check 0``."""

    spot_check_by: Literal["local", "executor"] = "local"
    """Where spot checks run, unless a task specifies it: in this peer's sandbox, or on a
    second executor, which is paid for them."""

    evidence_max_age_s: Annotated[int, Field(ge=86_400)] = archive.MAX_AGE_S
    """How long to retain the receipts, outputs and records of submitted tasks, in seconds:
    at least a day. Unpaid tasks do not expire."""

    evidence_max_bytes: Annotated[int, Field(ge=archive.MIN_BYTES)] = archive.MAX_BYTES
    """Limit of the disk space of that evidence, in bytes: at least 256 MiB. The oldest paid
    tasks are deleted first."""

    observes: bool = False
    """Join guilds as an observer, which offers no capabilities and only receives
    broadcasts."""

    otlp_endpoint: str | None = None
    """OTLP endpoint for spans. Defaults to OTEL_EXPORTER_OTLP_ENDPOINT, then to the OTLP
    default."""

    send_logs: bool = False
    """Also export the peer's logs to the OTLP endpoint."""

    jaeger_ui: str | None = None
    """Base URL of the web UI, used for links to traces."""

    tracing: bool = True
    """Whether to record spans. Trace context is propagated either way."""

    export_spans: bool = True
    """Whether to export spans to `otlp_endpoint`. A peer without a tracing stack can turn
    this off and still return spans to requesters."""

    share_spans: Literal["all", "phases", "none"] = "all"
    """Which spans of a task to return to its requester: ``all``, only the main
    ``phases``, or ``none``. Private attributes are never returned."""

    collect_spans: bool = True
    """Whether to request and export the spans that other peers record for this peer's
    tasks. Peers that share this peer's backend export their spans themselves."""

    trace_backend: BackendName | None = None
    """A unique name for the backend behind `otlp_endpoint`, for peers that reach it under
    different addresses or credentials. Peers with the same name export each span once.
    By default, they compare their endpoints."""

    sampling_rate: Annotated[float, Field(ge=0, le=1)] | None = None
    """Fraction of the traces started by this peer to sample. At any rate above 0, jobs, checks
    of executors, and failed, retried or slow work are exported too. Background work is sampled at
    `background_sampling_rate`."""

    background_sampling_rate: Annotated[float, Field(ge=0, le=1)] = 0.05
    """Fraction of background traces to sample: heartbeats, periodic health checks and DHT
    maintenance. Capped at `sampling_rate`. Failures are logged and counted at any
    rate."""

    export_delay_s: Annotated[
        float, Field(gt=0, le=MAX_EXPORT_DELAY_S, allow_inf_nan=False)
    ] = 5.0
    """Maximum delay before finished spans are exported, in seconds."""

    ops_listen: str | None = None
    """IP address and port on which to serve ``/healthz``, ``/readyz``, ``/health`` and
    ``/metrics``, such as ``127.0.0.1:8470``. Disabled by default. The server has no
    authentication, so bind it to loopback unless the network is trusted."""

    loop_stuck_after_s: Annotated[
        float, Field(gt=0, le=MAX_LOOP_STUCK_S, allow_inf_nan=False)
    ] = 5.0
    """``/healthz`` returns 503 when the event loop has been blocked for this many
    seconds. The loop ticks every half second."""

    health_interval_s: Annotated[float, Field(ge=0, le=86_400)] = 30.0
    """Interval between health checks of each connected peer, in seconds. 0 disables them."""

    heartbeat_interval_s: Annotated[
        float, Field(gt=0, le=MAX_HEARTBEAT_INTERVAL_S, allow_inf_nan=False)
    ] = 30.0
    """Interval between heartbeats to a guild's creator, in seconds."""

    channel_deposit: Annotated[int, Field(gt=0)] = 1_000_000_000
    """Deposit that a requester puts into a new channel, in minor units. With a chain this
    is real money. A channel whose deposit is used up is replaced automatically."""

    chain: Annotated[dict[str, object] | None, Field(repr=False)] = None
    """The chain on which channels are funded: the ``url`` of a chain node, ``contract``,
    ``chain_id`` (default 31337) and the numeric fields of
    `zerostate.payment.chain.config.ChainConfig`. Without it, channels are unfunded."""

    channel_window_s: Annotated[int, Field(ge=MIN_WINDOW_S, le=MAX_WINDOW_S)] = 86_400
    """Challenge window after a unilateral close, in seconds, for channels that this peer
    opens. Incoming channels are rejected if their window is shorter, or longer than both
    this value and one week."""

    channel_ttl_s: Annotated[int, Field(ge=MIN_TTL_S, le=MAX_TTL_S)] = 30 * 86_400
    """Lifetime of an on-chain channel that this peer opens, in seconds. The channel is
    then closed."""

    max_exposure: Annotated[int, Field(gt=0, le=MAX_AMOUNT)] | None = None
    """Maximum amount that one channel may owe this peer, in minor units. Further payments
    are rejected until funds are withdrawn. Defaults to the deposit."""

    max_own_deposit: Annotated[int, Field(ge=0, le=MAX_AMOUNT)] = 0
    """Maximum amount that this peer deposits into a channel opened by another peer, in
    minor units."""

    watchtowers: tuple[str, ...] = ()
    """Watchtower URLs, such as ``http://127.0.0.1:8480``; requires `chain`. The latest
    state of every channel is sent to each watchtower in the background."""

    payment_passphrase_file: Path | None = None
    """File containing the passphrase of the payment key; it must be readable only by its
    owner. Defaults to ``ZEROSTATE_PAYMENT_PASSPHRASE``. If neither is set, the key is
    stored unencrypted."""

    die_with_parent: bool = False
    """Exit when the parent process exits (Linux only)."""

    @field_validator("data_dir", "payment_passphrase_file")
    @classmethod
    def _check_path(cls, path: Path | None) -> Path | None:
        if "\0" in str(path):
            raise ValueError("path must not contain a NUL character")
        return path

    @field_validator("known", "allow", "deny")
    @classmethod
    def _check_peer_ids(cls, peer_ids: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(parse_peer_id(text) for text in peer_ids)

    @field_validator("listen")
    @classmethod
    def _check_listen(cls, addresses: tuple[str, ...]) -> tuple[str, ...]:
        for address in addresses:
            check_listen_address(address)
        return addresses

    @field_validator("bootstrap", "relays")
    @classmethod
    def _check_peer_addresses(cls, addresses: tuple[str, ...]) -> tuple[str, ...]:
        for address in addresses:
            parse_peer_address(address)
        return addresses

    @field_validator("ops_listen")
    @classmethod
    def _check_ops_listen(cls, address: str | None) -> str | None:
        return None if address is None else str(ListenAddress.parse(address))

    @field_validator("p2p")
    @classmethod
    def _check_p2p(cls, settings: dict[str, object]) -> dict[str, object]:
        problems = list(p2p_problems(settings, frozenset(cls.model_fields)))
        if not problems:
            try:
                P2PConfig(**cast("dict[str, Any]", settings))
            except ConfigError as exc:
                problems = [problem.removeprefix("p2p.") for problem in exc.problems]
        if problems:
            raise ValueError("; ".join(problems))
        return settings

    _check_capabilities = field_validator("capabilities")(check_capabilities)
    _check_chain = field_validator("chain")(check_chain)
    _check_trust = field_validator("trust")(check_trust)

    @property
    def trust_policy(self) -> TrustPolicy:
        """The parsed `trust` setting."""
        return TrustPolicy.from_mapping(self.trust)

    @property
    def p2p_config(self) -> P2PConfig:
        """The settings of the peer-to-peer layer.

        Raises:
            ConfigError: The settings are inconsistent.
        """
        return P2PConfig(
            listen=self.listen,
            announce=self.announce,
            mdns=self.mdns,
            group=self.group,
            bootstrap=self.bootstrap,
            relays=self.relays,
            relay_service=self.relay_service,
            allow=frozenset(map(PeerId, self.allow)),
            deny=frozenset(map(PeerId, self.deny)),
            max_connections=self.max_connections,
            known=frozenset(map(PeerId, self.known)),
            trust=self.trust_policy,
            health_interval_s=self.health_interval_s,
            dht=self.dht,
            **cast("dict[str, Any]", self.p2p),
        )

    @property
    def guild_config(self) -> GuildConfig:
        """The settings of this peer's guilds.

        Raises:
            ConfigError: The settings are inconsistent.
        """
        offered = self.capabilities
        if EXECUTES in offered and len(offered) < MAX_CAPABILITIES:
            offered = tuple(dict.fromkeys((*offered, SEED_CAPABILITY)))
        return GuildConfig(
            capabilities=offered,
            observes=self.observes,
            price_base=self.price_base,
            price_per_gigafuel=self.price_per_gigafuel,
            heartbeat_interval_s=self.heartbeat_interval_s,
        )

    @property
    def payment_config(self) -> PaymentConfig:
        """The settings of the payment layer.

        Raises:
            ConfigError: The settings are inconsistent.
        """
        settings: dict[str, Any] = {}
        if self.chain is None and self.watchtowers:
            raise ConfigError("watchtowers: requires the chain setting")
        if self.chain is not None:
            chain = chain_config(self.chain, self.data_dir)
            settings = {
                "chain": chain,
                "chain_id": chain_id(self.chain),
                "contract": chain.contract,
            }
        return PaymentConfig(
            data_dir=self.data_dir,
            passphrase_file=self.payment_passphrase_file,
            window_s=self.channel_window_s,
            max_window_s=max(self.channel_window_s, USUAL_MAX_WINDOW_S),
            ttl_s=self.channel_ttl_s,
            max_exposure=None
            if self.max_exposure is None
            else Minor(self.max_exposure),
            max_own_deposit=Minor(self.max_own_deposit),
            watchtowers=self.watchtowers,
            **settings,
        )

    @property
    def group_settings(self) -> GroupSettings:
        """The settings that this peer sends to its members, if it owns a group."""
        payment, chain = self.payment_config, None
        if payment.chain is not None:
            chain = GroupChain.of_owner(payment.chain, payment.chain_id)
        return GroupSettings(
            payment=self.payment,
            trace_backend=self.trace_backend,
            chain=chain,
            sampling_rate=self.sampling_rate,
        )

    @property
    def ops_address(self) -> ListenAddress | None:
        """The parsed `ops_listen` setting."""
        return None if self.ops_listen is None else ListenAddress.parse(self.ops_listen)

    @property
    def control_socket(self) -> Path:
        """Path of the control socket."""
        return self.data_dir / SOCKET_NAME

    @classmethod
    def load(cls, path: Path) -> Self:
        """Load and validate the configuration file `path`.

        Raises:
            ConfigError: The file is unreadable or invalid. Lists all problems.
        """
        config = read_model(cls, path, max_bytes=MAX_CONFIG_BYTES)
        socket = str(config.control_socket.absolute())
        if len(socket.encode()) > MAX_SOCKET_PATH_BYTES:
            raise ConfigError(
                f"data_dir: {socket} exceeds the {MAX_SOCKET_PATH_BYTES}-byte limit"
                " for Unix socket paths; choose a shorter directory"
            )
        try:
            _ = config.p2p_config, config.guild_config, config.payment_config
        except ConfigError as exc:
            problems = (_LAYERS_FIELD.sub(_key, text) for text in exc.problems)
            raise ConfigError(*problems) from exc
        return config


def _key(field: re.Match[str]) -> str:
    return field[1] if field[1] in NodeConfig.model_fields else field[0]
