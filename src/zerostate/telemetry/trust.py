"""Trust policy for incoming trace context, based on the authenticated author.

Blindly continuing a caller's trace lets it overload the tracer, force sampling, inject
spans into other traces and set baggage (W3C Trace Context, section 7, "Security
Considerations"). `TrustPolicy` defines how each author is treated; `TrustGate` enforces
it with rate limits and counts the decisions.
"""

import dataclasses
import math
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, Self, TypeVar, final

from opentelemetry.context import Context
from opentelemetry.trace import Link, SpanContext, TraceFlags
from opentelemetry.util.types import AttributeValue

from zerostate.clock import Clock, SystemClock
from zerostate.errors import ConfigError
from zerostate.semconv import attributes as attr
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.telemetry.runtime.locks import ForkSafeLock
from zerostate.telemetry.sampling.otel_state import otel_state, with_otel_state
from zerostate.telemetry.sampling.restart import RestartState, restart_trace_state
from zerostate.telemetry.sampling.token_bucket import BucketTable, TokenBucket


class Relation(StrEnum):
    """Relationship of an authenticated peer to this node."""

    MEMBER = "member"
    """A member of one of this node's guilds."""

    COUNTERPART = "counterpart"
    """The other party of a payment channel."""

    KNOWN = "known"
    """Listed by the operator."""

    STRANGER = "stranger"
    """Any other peer. Identities are free to create, so strangers are untrusted."""

    BANNED = "banned"
    """A banned peer."""


class Treatment(StrEnum):
    """Handling of a peer's trace context."""

    CONTINUE = "continue"
    """The local span is a child of the peer's span."""

    BUDGET = "budget"
    """Continue while the peer's token bucket allows it; otherwise restart."""

    RESTART = "restart"
    """The local span starts a new trace with a link to the peer's span."""

    IGNORE = "ignore"
    """The local span starts a new trace and the peer's context is discarded."""


_UNTRUSTED: Final = frozenset({Relation.STRANGER, Relation.BANNED})
"""Relations whose links are charged to the stranger rate limits."""

MAX_BUCKETS: Final = 65_536
"""Upper limit of `TrustPolicy.max_buckets`; about 20 MB of buckets."""

MAX_RATE_PER_S: Final = 1_000_000.0
"""Upper limit of rates and bursts; more than one process can handle."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TrustPolicy:
    """Treatment and rate limits for each relation. Serialisable as JSON or YAML."""

    member: Treatment = Treatment.CONTINUE
    """Guild members."""

    counterpart: Treatment = Treatment.CONTINUE
    """Payment channel counterparties."""

    known: Treatment = Treatment.BUDGET
    """Peers listed by the operator."""

    stranger: Treatment = Treatment.RESTART
    """All other peers. Must be ``restart`` or ``ignore``."""

    banned: Treatment = Treatment.IGNORE
    """Banned peers. Must be ``restart`` or ``ignore``."""

    peer_rate_per_s: float = 100.0
    """Per-peer rate limit for contexts that are continued under ``budget``, or linked
    in the case of a stranger.
    """

    peer_burst: float = 1000.0
    """Burst size of the per-peer limit."""

    stranger_rate_per_s: float = 200.0
    """Rate limit for linked contexts, shared by all strangers."""

    stranger_burst: float = 2000.0
    """Burst size of the shared stranger limit."""

    stranger_randomness_per_s: float = 1.0
    """Rate limit, shared by all strangers, for new traces that inherit the linked
    trace's randomness so that both are sampled together; the burst is at most ten. A
    peer that chooses the randomness can force sampling.
    """

    max_buckets: int = 4096
    """Size of each LRU table of per-peer buckets (one for strangers, one for other peers)."""

    full_context: tuple[Relation, ...] = (Relation.MEMBER,)
    """Relations with which baggage and tracestate are exchanged.

    For all others, only the sampling threshold (``ot``) of a continued trace is preserved.
    """

    def __post_init__(self) -> None:
        problems = [*self._coerce_treatments(), *self._problems()]
        if problems:
            raise ConfigError(*problems)

    def _coerce_treatments(self) -> Iterator[str]:
        """Convert string treatments to enum members, yielding a problem for each invalid one."""
        for relation in Relation:
            value: str = getattr(self, relation.value)
            try:
                object.__setattr__(self, relation.value, Treatment(value))
            except ValueError:
                known = ", ".join(Treatment)
                yield f"trust.{relation}: {value!r} is not one of {known}"

    @classmethod
    def from_mapping(cls, mapping: Mapping[str, object]) -> Self:
        """Build a policy from a JSON or YAML object, with defaults for missing fields.

        Raises:
            ConfigError: Lists every invalid field.
        """
        known = {field.name for field in dataclasses.fields(cls)}
        problems = [
            f"trust.{key}: unknown field; supported: {', '.join(sorted(known))}"
            for key in mapping
            if key not in known
        ]
        values: dict[str, object] = {}
        for key in known & mapping.keys():
            try:
                values[key] = _parse_field(key, mapping[key])
            except ValueError as exc:
                problems.append(f"trust.{key}: {exc}")
        if problems:
            raise ConfigError(*sorted(problems))
        return cls(**values)  # type: ignore[arg-type]  # parsed by field, checked below

    def to_mapping(self) -> dict[str, object]:
        """Return a JSON-compatible mapping that `from_mapping` accepts."""
        values = dataclasses.asdict(self)
        return {
            key: [str(item) for item in value]
            if isinstance(value, tuple)
            else str(value)
            if isinstance(value, StrEnum)
            else value
            for key, value in values.items()
        }

    def treatment(self, relation: Relation) -> Treatment:
        """Return the configured treatment for `relation`."""
        treatment: Treatment = getattr(self, relation.value)
        return treatment

    def _problems(self) -> Iterator[str]:
        for relation in sorted(_UNTRUSTED):
            if self.treatment(relation) in (Treatment.CONTINUE, Treatment.BUDGET):
                yield (
                    f"trust.{relation}: {self.treatment(relation)} would let untrusted peers choose"
                    " trace ids; use restart or ignore"
                )
        for name in _RATES:
            value = getattr(self, name)
            if not (math.isfinite(value) and 0 <= value <= MAX_RATE_PER_S):
                yield f"trust.{name}: {value} is not between 0 and {MAX_RATE_PER_S:g}"
        if not 1 <= self.max_buckets <= MAX_BUCKETS:
            yield (
                f"trust.max_buckets: {self.max_buckets} is not between 1 and"
                f" {MAX_BUCKETS}"
            )
        for relation in sorted(_UNTRUSTED):
            if relation in self.full_context:
                yield f"trust.full_context: must not include {relation}"


_Enum = TypeVar("_Enum", bound=StrEnum)
_RELATIONS: Final = frozenset(relation.value for relation in Relation)
_RATES: Final = (
    "peer_rate_per_s",
    "peer_burst",
    "stranger_rate_per_s",
    "stranger_burst",
    "stranger_randomness_per_s",
)


@dataclass(frozen=True, slots=True)
class Admission:
    """Trust decision for one message, with the arguments for starting its span."""

    treatment: Treatment
    """The applied treatment. ``budget`` is resolved to ``continue`` or ``restart``."""

    relation: Relation
    """The author's relation to this node."""

    context: Context
    """Parent context for the span. Attach it so that the handler also sees the baggage."""

    links: tuple[Link, ...]
    """Initial links of the span."""

    attributes: Mapping[str, AttributeValue]
    """Link attributes that describe the author; empty if the trace is continued."""


@final
class TrustGate:
    """Applies a `TrustPolicy` to incoming messages. Thread-safe; never raises."""

    def __init__(
        self, policy: TrustPolicy | None = None, clock: Clock | None = None
    ) -> None:
        self.policy: Final = policy if policy is not None else TrustPolicy()
        self._clock = clock if clock is not None else SystemClock()
        rates = self.policy
        self._peers = self._table()
        self._strangers = self._table()
        self._all_strangers = TokenBucket(
            rates.stranger_rate_per_s,
            rates.stranger_burst,
            self._clock.monotonic_ns(),
        )
        self._randomness = TokenBucket(
            rates.stranger_randomness_per_s,
            min(10.0, rates.stranger_randomness_per_s * 10),
            self._clock.monotonic_ns(),
        )
        self._lock = ForkSafeLock()
        self._counts: Counter[tuple[Relation, Treatment]] = Counter()
        self._exhausted: Counter[Relation] = Counter()

    def admit(
        self,
        carrier: TraceCarrier,
        *,
        author: str,
        relation: Relation,
        forwarder: str | None = None,
        may_continue: bool = True,
        is_joining: bool = False,
    ) -> Admission:
        """Decide how to treat the trace context of one message.

        Args:
            author: Opaque id of the message's signer.
            relation: The author's relation to this node.
            forwarder: Peer that relayed the message, if any. It is rate-limited too.
            may_continue: If False, even a trusted author's trace is only linked. Use
                this for messages that do not concern this node.
            is_joining: Whether this node responds by joining the author's guild. An
                unknown author's trace is then continued like a member's, but within
                the limits of strangers and without its baggage.
        """
        wanted = self.policy.treatment(relation)
        is_untrusted = relation in _UNTRUSTED
        with self._lock:
            granted = self._decide(wanted, relation, author, forwarder, may_continue)
            is_linked = relation is Relation.STRANGER and granted is Treatment.RESTART
            if is_joining and is_linked and self.policy.member is Treatment.CONTINUE:
                granted = Treatment.CONTINUE
            self._counts[relation, granted] += 1
            keeps_randomness = granted is Treatment.RESTART and (
                not is_untrusted or self._randomness.take(self._clock.monotonic_ns())
            )
        attributes = {attr.LINK_AUTHOR: author, attr.LINK_TRUST: relation.value}
        if granted is Treatment.CONTINUE:
            context = self.visible(carrier, relation).extract()
            return Admission(granted, relation, context, (), {})
        links: tuple[Link, ...] = ()
        if granted is Treatment.RESTART:
            links = _restart_links(carrier, attributes, keeps_randomness)
        return Admission(granted, relation, Context(), links, attributes)

    def visible(self, carrier: TraceCarrier, relation: Relation) -> TraceCarrier:
        """Return the part of `carrier` that may be sent to or accepted from a peer.

        Without full context, baggage is removed and tracestate is reduced to the sampling
        threshold and randomness, which consistent sampling requires.
        """
        has_more = carrier.tracestate or carrier.baggage
        if not has_more or relation in self.policy.full_context:
            return carrier
        state = carrier.span_context().trace_state
        otel = otel_state(state)._replace(rest=())
        return TraceCarrier(
            carrier.traceparent, with_otel_state(None, otel).to_header()
        )

    def stats(self) -> dict[str, int]:
        """Return decision counts, keyed by ``<relation>.<treatment>``.

        ``<relation>.exhausted`` counts how often a token bucket was empty.
        """
        with self._lock:
            counts = {f"{r}.{t}": n for (r, t), n in self._counts.items()}
            return counts | {f"{r}.exhausted": n for r, n in self._exhausted.items()}

    def _decide(
        self,
        wanted: Treatment,
        relation: Relation,
        author: str,
        forwarder: str | None,
        may_continue: bool,  # noqa: FBT001  # private
    ) -> Treatment:
        bucket_names = {author}
        if forwarder not in (None, author):
            # Use a separate bucket, because honest forwarders relay other peers'
            # messages.
            bucket_names.add(f"via {forwarder}")
        if wanted is Treatment.RESTART and relation in _UNTRUSTED:
            if self._charge_strangers(bucket_names):
                return Treatment.RESTART
            self._exhausted[relation] += 1
            return Treatment.IGNORE
        if wanted is Treatment.BUDGET:
            if _charge(self._peers, bucket_names, self._clock.monotonic_ns()):
                wanted = Treatment.CONTINUE
            else:
                self._exhausted[relation] += 1
                return Treatment.RESTART
        if wanted is Treatment.CONTINUE and not may_continue:
            return Treatment.RESTART
        return wanted

    def _charge_strangers(self, bucket_names: set[str]) -> bool:
        # Check the shared bucket first, so that new identities cannot evict buckets
        # faster than the shared rate. Charge it last, so that a rate-limited peer
        # cannot drain it.
        now_ns = self._clock.monotonic_ns()
        return (
            self._all_strangers.has_token(now_ns)
            and _charge(self._strangers, bucket_names, now_ns)
            and self._all_strangers.take(now_ns)
        )

    def _table(self) -> BucketTable:
        policy = self.policy
        return BucketTable(
            policy.peer_rate_per_s, policy.peer_burst, policy.max_buckets
        )


def _charge(table: BucketTable, bucket_names: set[str], now_ns: int) -> bool:
    if not all(table.has_token(name, now_ns) for name in bucket_names):
        return False
    for name in bucket_names:
        table.take(name, now_ns)
    return True


def _restart_links(
    carrier: TraceCarrier,
    attributes: Mapping[str, AttributeValue],
    keeps_randomness: bool,  # noqa: FBT001  # private
) -> tuple[Link, ...]:
    span = carrier.span_context()
    if not span.is_valid:
        return ()
    # Clear the untrusted sampled flag, so that link-aware samplers do not act on it.
    linked = SpanContext(
        span.trace_id,
        span.span_id,
        is_remote=True,
        trace_flags=TraceFlags(span.trace_flags & ~TraceFlags.SAMPLED),
        trace_state=restart_trace_state(span) if keeps_randomness else RestartState(),
    )
    return (Link(linked, dict(attributes)),)


def _parse_field(key: str, value: object) -> object:
    if key == "full_context":
        if not isinstance(value, list | tuple):
            raise ValueError("not a list of relations")
        return tuple(_parse_enum(Relation, item) for item in value)
    if key in _RELATIONS:
        return _parse_enum(Treatment, value)
    kind = int if key == "max_buckets" else int | float
    if isinstance(value, bool) or not isinstance(value, kind):
        raise ValueError(f"{value!r} is not a number")  # noqa: TRY004  # a file's value
    return value


def _parse_enum(enum_type: type[_Enum], value: object) -> _Enum:
    for member in enum_type:
        if member == value:
            return member
    raise ValueError(f"{value!r} is not one of {', '.join(enum_type)}")
