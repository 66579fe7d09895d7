"""The input of the search for causes: an environment's affected requests and its telemetry."""

from collections.abc import Sequence
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.saturation import Meters
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.shared.thresholds import STEP_S
from zerostate.trace_analysis.reading.columns.spans import Array


@final
class SearchContext:
    """The slow and failed requests of one environment, with the measurements and metrics around them.

    `losses` has the sets of affected requests, largest harm first. Rules read the `Loss.core`
    of each, because minor delays decide no cause.
    """

    def __init__(
        self,
        timeline: Timeline,
        losses: Sequence[Loss],
        meters: Meters,
        baseline: Timeline | None,
    ) -> None:
        """Order the affected requests. `baseline` has the healthy traces if two sets are compared."""
        self._baseline = baseline
        self.timeline: Final = timeline
        self.meters: Final = meters
        self.losses: Final = sorted(losses, key=lambda each: -each.impact)
        self._concurrent: dict[Loss, list[Loss]] = {}

    def concurrent(self, loss: Loss) -> list[Loss]:
        """Return `loss` and the other sets of affected requests that begin at about its time."""
        if loss not in self._concurrent:
            self._concurrent[loss] = [e for e in self.losses if self.is_beside(e, loss)]
        return self._concurrent[loss]

    def is_beside(self, one: Loss, other: Loss) -> bool:
        """Return whether two losses begin together. Two sets of traces have no order in time."""
        timeline = self.timeline
        return not timeline.is_continuous or one.core.begins_with(timeline, other.core)

    def before(self, code: int, loss: Loss) -> Array:
        """Return healthy measurements of the series `code`: from before a fault, or from other traces."""
        if self._baseline:
            return self._baseline.of(code)
        return self.timeline.during(code, -np.inf, loss.start_s - STEP_S)

    def symptoms_beside(self, loss: Loss) -> list[Symptom]:
        """Return the worst affected route of each fault that begins together with `loss`."""
        return [each.core.main for each in self.concurrent(loss)]
