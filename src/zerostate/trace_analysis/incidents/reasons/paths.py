"""The path of the requests that only a proxy recorded, because their server never finished."""

import re
from collections import Counter
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.contrast import (
    Counts,
    Feature,
    contrast,
)
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    any_of,
    pattern_of,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
)
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.shape import MAX_TEXT_CHARS
from zerostate.trace_analysis.reading.tables import conventions

_WORDS: Final = re.compile(
    r"[a-z_.-]{0,30}(?:[A-Z][a-z]{2,12}){0,3}(?:(?<=[a-z])[0-9]{1,2})?"
)
"""Any other segment of a path may be an id or a token."""


@rule
def unfinished_path(context: ReasonContext) -> Reasons:
    rows, series = context.sample.affected, context.main.series
    if series.signal not in (Signal.TRANSIT, Signal.OWN):
        return unmet("the fault is not in a service or a call to one")
    # The requests that merely queued behind them were served in the end.
    now, healthy = (
        _paths(context, rows, is_lost=True),
        _paths(context, context.sample.healthy),
    )
    [(path, hits)] = now.most_common(1) or [("", 0)]
    if not path or hits < CERTAIN_SHARE * now.total():
        return unmet("most affected requests have a route, or different paths")
    counts = Counts(hits, now.total(), healthy[path], healthy.total())
    if not any(each.is_decisive for each in contrast([Feature(path, counts)])):
        return unmet(
            "the path is not significantly rarer among healthy requests",
            hits=hits,
            healthy=healthy[path],
        )
    pattern = pattern_of(path, suffix=r"(\?.*)?")
    yield Reason(
        "path",
        fact("path", path=path),
        fact(
            "of_unanswered",
            hits=hits,
            size=now.total(),
            service=series.service,
            is_sampled=context.is_sampled(context.sample.requests.is_affected),
        ),
        context.query(
            any_of(f"span.{key} =~ {pattern}" for key in conventions.URL_PATH)
        ),
    )
    return None


def _paths(
    context: ReasonContext, rows: Array, *, is_lost: bool = False
) -> Counter[str]:
    """Count requests by URL path, with ids masked. Spans that are named after a route count as ''."""
    paths = Counter[str]()
    for key, spans in zip(
        rows["request"].tolist(), context.spans_of(rows), strict=True
    ):
        requests = [each for each in spans if each.is_request]
        for span in requests[-1:] if is_lost else requests:
            if span.key == key:
                target = conventions.first_text(span.attributes, *conventions.URL_PATH)
                parts = target[:MAX_TEXT_CHARS].partition("?")[0].split("/")
                path = "/".join(e if _WORDS.fullmatch(e) else "?" for e in parts)
                has_route = "/" in span.name.rstrip("/*")
                paths["" if has_route else path] += 1
    return paths
