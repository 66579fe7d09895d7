"""The failed inputs of ``task map`` by cause, and the moved and suspect ones by executor."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, final

from zerostate._base.failures import Failure
from zerostate.cli.failures import one_line
from zerostate.jobs.file_job import FailedInput
from zerostate.jobs.reports import Move
from zerostate.jobs.scripts import import_hint
from zerostate.trace_analysis.error_groups.program_errors import (
    error_line,
    failure_key,
    message_lines,
)

FIRST_INPUTS: Final = 5
"""Number of inputs that stop a job without outputs if they all fail alike."""

MAX_GROUPS: Final = 5
MAX_LABELS: Final = 3
"""Number of inputs that are named for each cause."""

MAX_STDERR_LINES: Final = 12


@final
class JobFailures:
    def __init__(self) -> None:
        self._groups: Final[dict[str, list[FailedInput]]] = {}
        self._keys: Final[dict[str, str]] = {}

    def add(self, failed: FailedInput) -> list[str]:
        """Record a failure, and return its progress line unless its cause is familiar."""
        label, task_id, failure, stderr = failed
        key = self._keys[label] = failure_key(failure.code, label, stderr)
        group = self._groups.setdefault(key, [])
        tail = "\n".join(message_lines(stderr)[-MAX_STDERR_LINES:])
        cause = error_line(stderr)
        # A long stack trace may follow the message.
        group.append(
            failed._replace(stderr=tail if cause in tail else f"{cause}\n…\n{tail}")
        )
        if len(group) > MAX_LABELS:
            return []
        text = f"{failure.message}: {cause}" if cause else failure.message
        details = f" (zerostate task result {task_id})" if task_id else ""
        return [f"failed: {label}: {one_line(text)}{details}"]

    def common_failure(self, labels: Sequence[str]) -> Failure | None:
        """Return the failure of the inputs `labels` if their tasks all failed alike."""
        key, *others = {self._keys.get(label) for label in labels}
        if key is None or others:
            return None
        first = self._groups[key][0]
        return first.failure if first.task_id else None

    def as_json(self) -> list[dict[str, object]]:
        return [
            {
                "input": failed.label,
                "task_id": failed.task_id,
                "error": failed.failure.as_json(),
                "stderr": failed.stderr,
                "group": number,
            }
            for number, group in enumerate(self._by_size(), 1)
            for failed in group
        ]

    def lines(self) -> Iterator[str]:
        """Yield the most frequent causes, each with the standard error of one input."""
        groups = self._by_size()
        for group in groups[:MAX_GROUPS]:
            first = group[0]
            labels = _abridged([failed.label for failed in group])
            yield one_line(f"failed: {labels}")
            yield one_line(f"  {first.label}: {first.failure.message}")
            for line in first.stderr.splitlines():
                yield f"  | {one_line(line.expandtabs())}"
            if hint := import_hint(first.stderr):
                yield f"  hint: {hint}"
        if others := sum(map(len, groups[MAX_GROUPS:])):
            yield f"failed: {others} more for other reasons, which --json lists"

    def _by_size(self) -> list[list[FailedInput]]:
        return sorted(self._groups.values(), key=len, reverse=True)


def move_lines(
    moves: Iterable[tuple[str, Move]], named: Callable[[str], str]
) -> Iterator[str]:
    """Name the inputs that moved between each pair of executors."""
    labels: defaultdict[Move, list[str]] = defaultdict(list)
    for label, move in moves:
        labels[move].append(label)
    for (source, target), moved in labels.items():
        route = f"from {named(source)} to {named(target)}"
        yield one_line(f"moved {route}: {_abridged(sorted(moved))}")


def suspect_output_lines(
    outputs: Mapping[str, str], named: Callable[[str], str]
) -> Iterator[str]:
    """Describe the result of `JobDirectory.suspect_outputs`."""
    for executor in sorted(set(outputs.values())):
        labels = [label for label in outputs if outputs[label] == executor]
        yield one_line(
            f"warning: {named(executor)} returned a wrong result, so these of its"
            f" unchecked outputs were deleted: {_abridged(labels)}"
        )
    if outputs:
        yield "  the next run repeats them; --json lists them as suspect_outputs"


def _abridged(labels: Sequence[str]) -> str:
    text, more = ", ".join(labels[:MAX_LABELS]), len(labels) - MAX_LABELS
    return f"{text} and {more} more" if more > 0 else text
