"""The delay or the error of each request of a service, whichever dependency is to blame."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, Self

import numpy as np

from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents.impact.losses import Loss, typical_delay_s
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    HARM_RATIO,
    MIN_AFFECTED,
    MIN_BASELINE,
    MIN_HARM_S,
    MINOR_RATIO,
    NOTICEABLE_S,
    STALL_S,
)
from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.trace_analysis.reading.columns.spans import Array, find

_ALWAYS_NOTICED_S: Final = 3
"""This delay harms a request, however long that usually takes."""

_REQUEST: Final = np.dtype(
    [
        ("request", "u8"),
        *((name, "f8") for name in ("start_s", "end_s", "weight")),
        *((name, "f8") for name in ("delay_s", "added_s", "usual_s")),
        *((name, "i4") for name in ("operation", "version", "error")),
        *((name, "?") for name in ("is_abnormal", "is_harmed")),
    ]
)
"""``delay_s`` is the time that the symptoms took, and ``added_s`` that by which the whole
request was late. ``error`` is the code of a failure's message, or else 0."""


@dataclass(frozen=True, eq=False)
class Harm:
    """The healthy and abnormal requests of the affected operations, with each one's delay or error.

    A part of it keeps all the `symptoms` from which it was made.
    """

    requests: Array
    symptoms: Sequence[Symptom]

    @classmethod
    def of(cls, timeline: Timeline, symptoms: Sequence[Symptom]) -> Self:
        """Add up each request's delays, or else find its error. `symptoms` must not mix the two."""
        codes = sorted({timeline.own(each.code) for each in symptoms})
        loss = Loss(symptoms)
        served = np.concatenate([timeline.of(code) for code in codes])
        if loss.is_delay:
            # A request that failed early does not show that a slowdown has ended.
            served = served[~served["request_failed"]]
        rows = np.concatenate([served, loss.rows])
        operations = np.array(list(map(timeline.own, range(len(timeline.series)))))
        rows["series"] = operations[rows["series"]]
        rows = rows[np.unique(rows["request"], return_index=True)[1]]
        rows = rows[np.argsort(rows["request_start_s"], kind="stable")]

        requests = np.zeros(len(rows), _REQUEST)
        requests["request"] = rows["request"]
        requests["weight"] = rows["weight"]
        requests["operation"] = rows["series"]
        requests["version"] = encode((e.version for e in timeline.origins), {})[
            rows["origin"]
        ]
        requests["start_s"] = rows["request_start_s"]
        requests["end_s"] = rows["request_start_s"] + rows["request_time_s"]
        abnormal, delays_s = loss.distinct
        at = find(rows["request"], abnormal["request"])
        requests["is_abnormal"][at] = True
        if loss.is_delay:
            requests["delay_s"] = np.bincount(at, delays_s, len(rows))
            requests["usual_s"] = _usual_times_s(timeline, symptoms)[rows["series"]]
            # Parts without an alarm add to the delay. If they make nearly all of it, the
            # request suffers from something else, such as another service.
            requests["added_s"] = np.clip(
                rows["request_time_s"] - requests["usual_s"],
                requests["delay_s"],
                HARM_RATIO * requests["delay_s"],
            )
            requests["is_harmed"] = requests["added_s"] >= np.where(
                rows["is_background"], STALL_S, _noticed_s(requests["usual_s"])
            )
        else:
            requests["error"][at] = _error_codes(timeline, abnormal)
            requests["is_harmed"][at] = True
        return cls(requests, symptoms)

    def __getitem__(self, selected: slice | Array) -> "Harm":
        return Harm(self.requests[selected], self.symptoms)

    def __len__(self) -> int:
        return len(self.requests)

    @cached_property
    def abnormal(self) -> Array:
        return np.asarray(self.requests[self.requests["is_abnormal"]])

    @cached_property
    def error(self) -> int:
        """The code of the commonest error, or 0 for delays."""
        return int(np.bincount(self.abnormal["error"], minlength=1).argmax())

    @cached_property
    def level_s(self) -> float:
        return typical_delay_s(self.abnormal["delay_s"], self.abnormal["weight"])

    @property
    def per_request(self) -> float:
        """The share of requests that failed or, for a slowdown, the mean delay per request in seconds.

        Delays are capped at the typical one, so that outliers do not dominate.
        """
        requests = self.requests
        sizes = (
            requests["is_abnormal"]
            if self.error
            else np.minimum(requests["delay_s"], self.level_s)
        )
        return float(np.average(sizes, weights=requests["weight"]))

    @cached_property
    def is_minor(self) -> bool:
        """Whether nothing failed, and noticeably slow requests are only outliers of a mild slowdown."""
        requests = self.requests
        harmed = requests[requests["is_harmed"]]
        if self.error or len(harmed) < MIN_AFFECTED:
            return not self.error
        # The mild delays of a busy operation must not outweigh the harm to a rare one.
        alike = requests[np.isin(requests["operation"], harmed["operation"])]
        harm_s = harmed["added_s"] @ harmed["weight"]
        is_general = harm_s >= (HARM_RATIO - 1) * alike["usual_s"] @ alike["weight"]
        # A fault of one instance or tenant leaves the other requests healthy.
        is_general |= len(harmed) >= max(MIN_BASELINE, len(alike) / HARM_RATIO)
        far_s = np.minimum((MINOR_RATIO - 1) * harmed["usual_s"], _ALWAYS_NOTICED_S)
        is_far_slower = median(harmed["added_s"] - far_s) >= 0
        is_bulk = harm_s >= CERTAIN_SHARE * alike["added_s"] @ alike["weight"]
        return not (is_bulk and (is_general or is_far_slower))

    @property
    def harmed_share(self) -> float:
        return float(self.requests["is_harmed"].sum() / max(len(self), 1))

    @property
    def length_s(self) -> float:
        return float(self.abnormal["end_s"].max() - self.abnormal["start_s"].min())


def _usual_times_s(timeline: Timeline, symptoms: Sequence[Symptom]) -> Array:
    """Return the median duration of each operation's requests before they were first affected."""
    times_s = np.zeros(len(timeline.series))
    for each in sorted(symptoms, key=lambda each: -each.start_s):
        times_s[timeline.own(each.code)] = median(each.baseline["request_time_s"])
    return times_s


def _noticed_s(usual_s: Array) -> Array:
    """Return the delay from which a person notices that a request is slow."""
    floor_s = np.clip((MINOR_RATIO - 1) * usual_s, NOTICEABLE_S, MIN_HARM_S)
    return np.asarray(np.clip((HARM_RATIO - 1) * usual_s, floor_s, _ALWAYS_NOTICED_S))


def _error_codes(timeline: Timeline, rows: Array) -> Array:
    labels, groups = np.unique(rows["label"], return_inverse=True)
    templates = [message_key(timeline.labels[code].error) for code in labels.tolist()]
    _, codes = np.unique(templates, return_inverse=True)
    return np.asarray(codes[groups] + 1)
