"""Totals of the phases that programs mark, for one task or a whole job."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from zerostate.semconv import attributes as attr
from zerostate.stack.task_network.job_spans import JobSpan, count_of
from zerostate.stack.task_network.schemas import ProgramPhase

if TYPE_CHECKING:
    from zerostate.verification.traces import TraceSpan

MAX_PHASES: Final = 200
"""Maximum number of totals, the longest first. A program may put ids in its phases' names."""


def total_phases(
    spans: "Iterable[JobSpan | TraceSpan]", executions: Mapping[object, bool]
) -> list[ProgramPhase]:
    """Total the phases that have the same name and the same enclosing phases.

    Each phase precedes those nested in it, and includes them. `executions` maps the id of
    each ``execution.wasm.execute`` span to whether it was charged; the others cost nothing.
    """
    children: defaultdict[object, list[JobSpan | TraceSpan]] = defaultdict(list)
    for span in sorted(spans, key=lambda span: span.start_ns):
        children[span.parent_span_id].append(span)
    # A path has the number and the name of each enclosing phase, so it sorts as a tree.
    numbers: dict[object, int] = {}
    totals: defaultdict[tuple[tuple[int, str], ...], Counter[str]] = defaultdict(
        Counter
    )
    queue: list[tuple[object, tuple[tuple[int, str], ...], bool]]
    queue = [(span_id, (), is_charged) for span_id, is_charged in executions.items()]
    for parent_id, outer, is_charged in queue:  # the queue grows during iteration
        for span in children.pop(parent_id, ()):
            number = numbers.setdefault((outer, span.name), len(numbers))
            path = (*outer, (number, span.name))
            price = count_of(span.attributes.get(attr.PROGRAM_PRICE)) or 0
            totals[path].update(
                count=1,
                time_ns=span.duration_ns,
                fuel=count_of(span.attributes.get(attr.PROGRAM_FUEL)) or 0,
                price=price if is_charged else 0,
            )
            queue.append((span.span_id, path, is_charged))
    longest = sorted(totals, key=lambda path: -totals[path]["time_ns"])[:MAX_PHASES]
    return [
        {
            "name": path[-1][1],
            "depth": len(path) - 1,
            "count": totals[path]["count"],
            "durationNano": totals[path]["time_ns"],
            "fuel": str(totals[path]["fuel"]),
            "price": str(totals[path]["price"]),
        }
        for path in sorted(longest)
    ]
