"""Settings of the ``tail_sampling`` processor, compatible with the OpenTelemetry Collector."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, fields
from typing import Annotated, Final, Literal

from typing_extensions import override

from zerostate.stack.pipelines.ottl import Condition, ErrorMode, parse_condition
from zerostate.stack.pipelines.ottl.syntax import reporting
from zerostate.stack.pipelines.patterns import compile_patterns
from zerostate.stack.pipelines.settings import Duration, NoEffect
from zerostate.units import NS_PER_S

_DEFAULT_WAIT: Final = Duration(30 * NS_PER_S)
_DISABLED: Final = Duration(0)
_MAX_WAIT_NS: Final = 3600 * NS_PER_S
"""Maximum ``decision_wait``, which bounds the disk space used by pending traces."""

SimpleType = Literal[
    "always_sample",
    "boolean_attribute",
    "bytes_limiting",
    "failed_work",
    "latency",
    "numeric_attribute",
    "ottl_condition",
    "probabilistic",
    "rate_limiting",
    "span_count",
    "status_code",
    "string_attribute",
    "trace_flags",
    "trace_state",
]


@dataclass(frozen=True, slots=True)
class Latency:
    """Range of trace durations, from the earliest start to the latest end."""

    threshold_ms: int = 0
    upper_threshold_ms: int = 0


@dataclass(frozen=True, slots=True)
class NumericAttribute:
    """Inclusive range for an integer attribute. A limit of 0 means unbounded."""

    key: str = ""
    min_value: int = 0
    max_value: int = 0
    invert_match: bool = False


@dataclass(frozen=True, slots=True)
class StringAttribute:
    """Exact values or unanchored regular expressions for a string attribute."""

    key: str = ""
    values: tuple[str, ...] = ()
    enabled_regex_matching: bool = False
    cache_max_size: Annotated[int, NoEffect("matches are not cached")] = 0
    invert_match: bool = False

    def __post_init__(self) -> None:
        if self.enabled_regex_matching:
            compile_patterns("values", self.values)


@dataclass(frozen=True, slots=True)
class BooleanAttribute:
    key: str = ""
    value: bool = False
    invert_match: bool = False


@dataclass(frozen=True, slots=True)
class StatusCode:
    status_codes: tuple[Literal["OK", "ERROR", "UNSET"], ...] = ()


@dataclass(frozen=True, slots=True)
class TraceState:
    key: str = ""
    values: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Probabilistic:
    sampling_percentage: float = 0.0
    hash_salt: str = ""


@dataclass(frozen=True, slots=True)
class RateLimiting:
    spans_per_second: int = 0
    burst_capacity: int = 0


@dataclass(frozen=True, slots=True)
class BytesLimiting:
    bytes_per_second: int = 0
    burst_capacity: int = 0


@dataclass(frozen=True, slots=True)
class SpanCount:
    """Inclusive range for a trace's span count. A limit of 0 means unbounded."""

    min_spans: int = 0
    max_spans: int = 0


@dataclass(frozen=True, slots=True)
class OttlCondition:
    """OTTL conditions. A trace is sampled if any span matches any of them."""

    error_mode: Annotated[
        ErrorMode, NoEffect("a condition that fails does not match")
    ] = "propagate"
    span: tuple[str, ...] = ()
    spanevent: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        self.conditions()

    def conditions(self) -> list[Condition]:
        conditions = []
        for text in self.span:
            with reporting(text):
                conditions.append(parse_condition(text))
        for text in self.spanevent:
            with reporting(text):
                conditions.append(parse_condition(text, "traces", "spanevent"))
        return conditions


@dataclass(frozen=True, slots=True, kw_only=True)
class SimplePolicy:
    """A policy without sub-policies. Only the section named by `type` applies."""

    name: str
    type: SimpleType
    boolean_attribute: BooleanAttribute = field(default_factory=BooleanAttribute)
    bytes_limiting: BytesLimiting = field(default_factory=BytesLimiting)
    latency: Latency = field(default_factory=Latency)
    numeric_attribute: NumericAttribute = field(default_factory=NumericAttribute)
    ottl_condition: OttlCondition = field(default_factory=OttlCondition)
    probabilistic: Probabilistic = field(default_factory=Probabilistic)
    rate_limiting: RateLimiting = field(default_factory=RateLimiting)
    span_count: SpanCount = field(default_factory=SpanCount)
    status_code: StatusCode = field(default_factory=StatusCode)
    string_attribute: StringAttribute = field(default_factory=StringAttribute)
    trace_state: TraceState = field(default_factory=TraceState)

    def __post_init__(self) -> None:
        for kind, key in (
            ("boolean_attribute", "key"),
            ("numeric_attribute", "key"),
            ("string_attribute", "key"),
            ("trace_state", "key"),
            ("status_code", "status_codes"),
            (
                "ottl_condition",
                "spanevent" if self.ottl_condition.spanevent else "span",
            ),
        ):
            if self.type == kind and not getattr(getattr(self, kind), key):
                raise ValueError(f"{self.name}: {kind}.{key} is missing")

    def ineffective(self) -> Iterator[tuple[str, str]]:
        """Yield ``(setting, reason)`` for the sections that do not apply to this policy type."""
        for section in fields(self):
            name = section.name.rstrip("_")
            if name not in {"name", "type", self.type}:
                yield name, f"the policy's type is {self.type}"


@dataclass(frozen=True, slots=True)
class And:
    """Sub-policies that must all match."""

    and_sub_policy: tuple[SimplePolicy, ...] = ()


@dataclass(frozen=True, slots=True)
class Drop:
    """Sub-policies that drop a trace if all of them match, overriding other policies."""

    drop_sub_policy: tuple[SimplePolicy, ...] = ()


@dataclass(frozen=True, slots=True)
class Not:
    """A sub-policy whose result is inverted."""

    not_sub_policy: SimplePolicy


@dataclass(frozen=True, slots=True, kw_only=True)
class CompositeSubPolicy(SimplePolicy):
    type: Literal[SimpleType, "and"]  # type: ignore[assignment]  # widens the base type
    and_: And = field(default_factory=And)


@dataclass(frozen=True, slots=True)
class RateAllocation:
    policy: str
    percent: int = 0


@dataclass(frozen=True, slots=True)
class Composite:
    """Ordered sub-policies that share a rate limit."""

    max_total_spans_per_second: int = 0
    policy_order: tuple[str, ...] = ()
    composite_sub_policy: tuple[CompositeSubPolicy, ...] = ()
    rate_allocation: tuple[RateAllocation, ...] = ()

    def __post_init__(self) -> None:
        known = {policy.name for policy in self.composite_sub_policy}
        for name in (
            *self.policy_order,
            *(allocation.policy for allocation in self.rate_allocation),
        ):
            if name not in known:
                raise ValueError(f"{name} is not defined in composite_sub_policy")


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy(CompositeSubPolicy):
    type: Literal[SimpleType, "and", "composite", "drop", "not"]  # type: ignore[assignment]  # widens the base type
    composite: Composite = field(default_factory=Composite)
    drop: Drop = field(default_factory=Drop)
    not_: Not | None = None

    @override
    def __post_init__(self) -> None:
        SimplePolicy.__post_init__(self)
        for is_missing, key in (
            (self.type == "and" and not self.and_.and_sub_policy, "and.and_sub_policy"),
            (
                self.type == "composite" and not self.composite.composite_sub_policy,
                "composite.composite_sub_policy",
            ),
            (
                self.type == "drop" and not self.drop.drop_sub_policy,
                "drop.drop_sub_policy",
            ),
            (self.type == "not" and self.not_ is None, "not.not_sub_policy"),
        ):
            if is_missing:
                raise ValueError(f"{self.name}: {key} is missing")


@dataclass(frozen=True, slots=True)
class DecisionCache:
    """Sizes of the decision caches. A size of 0 defaults to `num_traces`."""

    sampled_cache_size: int = 0
    non_sampled_cache_size: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class TailSamplingSettings:
    policies: tuple[Policy, ...]
    decision_wait: Duration = _DEFAULT_WAIT
    decision_wait_after_root_received: Duration = _DISABLED
    num_traces: int = 50_000
    block_on_overflow: bool = False
    decision_cache: DecisionCache = field(default_factory=DecisionCache)
    maximum_trace_size_bytes: int = 0
    sample_on_first_match: bool = False
    sampling_strategy: Literal["trace-complete"] = "trace-complete"
    expected_new_traces_per_sec: Annotated[int, NoEffect("nothing is preallocated")] = 0
    num_shards: Annotated[int, NoEffect("traces are not sharded")] = 1
    drop_pending_traces_on_shutdown: Annotated[
        bool, NoEffect("pending traces stay on disk until the next start")
    ] = False

    def __post_init__(self) -> None:
        if not self.policies:
            raise ValueError("policies: at least one policy is required")
        if duplicate := _first_duplicate(policy.name for policy in self.policies):
            raise ValueError(f"policies: duplicate name {duplicate}")
        if not 0 < self.decision_wait <= _MAX_WAIT_NS:
            raise ValueError("decision_wait: must be positive and at most 1h")
        if self.num_traces < 1:
            raise ValueError(f"num_traces: must be at least 1, got {self.num_traces}")


def _first_duplicate(names: Iterable[str]) -> str:
    return next((name for name, count in Counter(names).items() if count > 1), "")
