"""The sampler of a node, with its rules for background work and for essential spans."""

import os
from typing import Final, final

from typing_extensions import override

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry.sampling import (
    AlwaysOff,
    ComposableSampler,
    ConsistentProbability,
    Intent,
    ParentBased,
    Query,
    Rule,
    Rules,
    Sampler,
    parent_based,
    usable_sampler,
)
from zerostate.telemetry.sampling.by_outcome import ByOutcome
from zerostate.telemetry.sampling.settings import samples_by_outcome
from zerostate.telemetry.variables import Settings

BACKGROUND_NAMES: Final = (spans.GUILD_HEARTBEAT.name,)
"""Names of root spans that always count as background work.

Periodic health checks and DHT maintenance share their span names with user-initiated
calls, so they set ``zerostate.background`` instead.
"""

ALWAYS_SAMPLED_NAMES: Final = (
    spans.JOB_RUN.name,
    spans.EXECUTOR_CHECK.name,
    spans.EXECUTOR_LEAVE.name,
    spans.QUEUE_CHECK.name,
    spans.P2P_HEALTH_CHECK.name,
    spans.P2P_CONNECTION_CLOSE.name,
)
"""Names of root spans that are sampled at any rate above 0, unless they are background work."""


def node_sampler(sampling_rate: float | None, background_rate: float) -> Sampler:
    """Build the node's sampler, which is parent-based unless the environment overrides it.

    At a rate between 0 and 1, it also keeps failed and slow work.

    Args:
        sampling_rate: Rate for root spans; None defers to OTEL_TRACES_SAMPLER.
        background_rate: Upper limit on the rate for background traces.

    Raises:
        ValueError: A rate is outside [0, 1].
    """
    configured = (
        parent_based(sampling_rate) if sampling_rate is not None else usable_sampler()
    )
    head: Sampler
    if isinstance(configured, ParentBased):
        head = ParentBased(_roots(configured.root, background_rate))
    else:
        head = _roots(configured, background_rate)
    is_by_outcome = samples_by_outcome(configured, Settings(os.environ))
    return ByOutcome(head) if is_by_outcome else head


def _roots(others: Sampler, background_rate: float) -> Rules:
    # Every sampler that the environment can select is composable.
    default = others if isinstance(others, ComposableSampler) else AlwaysOff()
    background = _AllOf(default, ConsistentProbability(background_rate))
    marked = Rule(sampler=background, attributes={attr.BACKGROUND: True}, is_root=True)
    named = [
        Rule(sampler=background, name=name, is_root=True) for name in BACKGROUND_NAMES
    ]
    always = [
        Rule(sampler=_UnlessOff(default), name=name, is_root=True)
        for name in ALWAYS_SAMPLED_NAMES
    ]
    reports = Rule(
        sampler=_UnlessOff(background),
        attributes={attr.HEALTH_IS_REPORT: True},
        is_root=True,
    )
    return Rules([reports, *named, marked, *always], otherwise=default)


@final
class _UnlessOff(ComposableSampler):
    """Sampler that samples every trace, unless its delegate samples none."""

    def __init__(self, delegate: ComposableSampler) -> None:
        self._delegate = delegate

    @override
    def intent(self, query: Query) -> Intent:
        intent = self._delegate.intent(query)
        return intent if intent.threshold is None else Intent(0)

    @override
    def __repr__(self) -> str:
        return f"all, unless {self._delegate!r} is off"


@final
class _AllOf(ComposableSampler):
    """Sampler that samples a trace only if both of its delegates do."""

    def __init__(self, first: ComposableSampler, second: ComposableSampler) -> None:
        self._both = (first, second)

    @override
    def intent(self, query: Query) -> Intent:
        first, second = (sampler.intent(query) for sampler in self._both)
        if first.threshold is None or second.threshold is None:
            return first if first.threshold is None else second
        return first if first.threshold >= second.threshold else second

    @override
    def __repr__(self) -> str:
        first, second = self._both
        return f"the stricter of {first!r} and {second!r}"
