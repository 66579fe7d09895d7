"""What all kinds of alert expression share: labelled series, and a comparison."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass

from zerostate.stack.store.evaluation.values import COMPARISONS
from zerostate.stack.store.model.records import Labels
from zerostate.stack.traceql.syntax import Threshold


@dataclass(frozen=True, slots=True)
class Expression(ABC):
    """A query split at its final comparison, so that values are available when not firing."""

    text: str
    threshold: Threshold

    @property
    @abstractmethod
    def label_names(self) -> frozenset[str]:
        """The label names that the resulting series can have."""

    @property
    def labels(self) -> Labels:
        """The labels that it gives to every series, whatever the data."""
        return ()

    @property
    def service(self) -> str:
        """The one service whose spans it selects, or an empty string."""
        return ""

    def holds(self, value: float | None) -> bool:
        return value is not None and COMPARISONS[self.threshold.operator](
            value, self.threshold.value
        )

    def most_extreme(self, values: Mapping[Labels, float]) -> float | None:
        """Return the most extreme value in the direction of the threshold."""
        return (min if "<" in self.threshold.operator else max)(
            values.values(), default=None
        )


def label_name(field: str) -> str:
    """Return the label name for a field, without the leading dot of unscoped attributes."""
    return field.removeprefix(".")


def label_strings(labels: Labels) -> dict[str, str]:
    return {
        label_name(name): format_number(value)
        if isinstance(value, float)
        else str(value)
        for name, value in labels
        if value not in (None, "")
    }


def format_number(value: float) -> str:
    """Format a number for display: integers in full, others to six significant digits."""
    return f"{value:.0f}" if value.is_integer() else f"{value:.6g}"
