"""The head decision of a job whose sender was sampled by another SDK."""

from typing import final

from opentelemetry.trace import SpanContext

from zerostate.telemetry.sampling.contract import DROP, KEEP, Decision
from zerostate.telemetry.sampling.otel_state import (
    MAX_THRESHOLD,
    OtelState,
    otel_state,
    randomness_of,
    threshold_of,
    with_otel_state,
)


@final
class Senders:
    """Lets jobs follow the sampled flag of their senders, once one has come without a threshold.

    Such a sampler, as that of a proxy, decides by other bits of the id than ours, and does not
    tell its rate. A job has a new id, from which the stack cannot infer it. So each job stands for
    those since the previous sampled one, whose expected number is the inverse of that rate.
    Concurrent callers may lose an update, which only lowers one weight.
    """

    def __init__(self) -> None:
        self._is_following = False
        self._job_count = 0

    def decide(self, sender: SpanContext) -> Decision | None:
        """Return the decision for a job, or None if the sender's randomness decides."""
        self._job_count += 1
        if not sender.trace_flags.sampled:
            return DROP if self._is_following else None
        job_count, self._job_count = self._job_count, 0
        threshold = otel_state(sender.trace_state).threshold
        if not self._is_following:
            # The count began at an arbitrary time, as in a process that runs a single job.
            self._is_following = threshold is None
            return None
        if threshold is None:
            threshold = threshold_of(1 / job_count) or 0
        # The randomness of a sampled trace must reach its threshold.
        randomness = threshold + randomness_of(sender) % (MAX_THRESHOLD - threshold)
        state = OtelState(threshold=threshold, randomness=randomness)
        return KEEP._replace(trace_state=with_otel_state(None, state))
