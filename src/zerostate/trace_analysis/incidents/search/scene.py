"""The input of the search: the losses of one environment, and their telemetry."""

from collections.abc import Sequence
from typing import Final, final

from zerostate.trace_analysis.incidents.impact import Loss
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.saturation import Meters
from zerostate.trace_analysis.incidents.symptoms import Symptom


@final
class Scene:
    """The losses are ordered by impact, largest first.

    Sources of suspects read the `Loss.core` of each, because minor delays decide no cause.
    """

    def __init__(
        self, timeline: Timeline, losses: Sequence[Loss], meters: Meters
    ) -> None:
        self.timeline: Final = timeline
        self.meters: Final = meters
        self.losses: Final = sorted(losses, key=lambda each: -each.impact)
        self._concurrent: dict[Loss, list[Loss]] = {}

    def concurrent(self, loss: Loss) -> list[Loss]:
        """Return the losses that start with one, itself included."""
        if loss not in self._concurrent:
            self._concurrent[loss] = [
                each
                for each in self.losses
                # Two sets of traces have no order in time.
                if not self.timeline.is_continuous
                or each.core.begins_with(self.timeline, loss.core)
            ]
        return self._concurrent[loss]

    def symptoms_beside(self, loss: Loss) -> list[Symptom]:
        """Return the main symptom of each concurrent loss."""
        return [each.core.main for each in self.concurrent(loss)]
