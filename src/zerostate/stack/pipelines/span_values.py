"""Dictionary-encoded per-span values."""

from collections.abc import Callable, Sequence
from typing import Final, final

import numpy as np

from zerostate.stack.otlp import AnyValue
from zerostate.stack.otlp.fields import Numbers


@final
class SpanValues:
    """One value per span of a batch, dictionary-encoded.

    Attributes:
        numbers: Each span's index into `distinct`.
        distinct: The dictionary, which may contain duplicates.
    """

    def __init__(self, numbers: Numbers, distinct: Sequence[AnyValue]) -> None:
        self.numbers: Final = numbers
        self.distinct: Final = distinct

    def each(self, change: Callable[[AnyValue], AnyValue]) -> "SpanValues":
        return SpanValues(self.numbers, [change(value) for value in self.distinct])

    def where(self, predicate: Callable[[AnyValue], bool]) -> Numbers:
        """Return a mask of the spans whose value satisfies `predicate`."""
        matches = np.array([predicate(value) for value in self.distinct], bool)
        result: Numbers = matches[self.numbers]
        return result

    def against(
        self, other: "SpanValues", predicate: Callable[[AnyValue, AnyValue], bool]
    ) -> Numbers:
        """Return a mask of the spans whose values in `self` and `other` satisfy `predicate`."""
        combined = self.numbers * len(other.distinct) + other.numbers
        pairs, inverse = np.unique(combined, return_inverse=True)
        matches = [
            predicate(self.distinct[left], other.distinct[right])
            for left, right in zip(
                *(part.tolist() for part in np.divmod(pairs, len(other.distinct))),
                strict=True,
            )
        ]
        result: Numbers = np.array(matches, bool)[inverse]
        return result
