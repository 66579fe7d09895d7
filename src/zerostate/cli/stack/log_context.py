"""``zerostate logs --context``: matches with the lines around them, as in ``grep -C``."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from zerostate.cli.query import QueryClient
from zerostate.cli.responses import check_response
from zerostate.errors import QueryError, TraceNotFoundError
from zerostate.stack.api.native.schemas import SurroundingLogs

_SEPARATOR: Final = "--"


@dataclass(slots=True)
class Run:
    """Consecutive records of one process, oldest first, and the indices of the matches."""

    records: list[dict[str, object]]
    matches: list[int]


async def fetch_contexts(
    query: QueryClient, matches: Sequence[dict[str, object]], lines: int
) -> list[SurroundingLogs]:
    """Return the context of each of `matches`, which are sorted newest first."""
    contexts = []
    seen = Counter[object]()
    for record in matches:
        if "id" not in record:
            raise QueryError("the stack is too old for --context; upgrade it")
        # Identical records match together, so the newer ones have been counted.
        values = {"id": record["id"], "duplicate": seen[record["id"]], "lines": lines}
        seen[record["id"]] += 1
        params = {"service": str(record["service"])}
        params |= {name: str(value) for name, value in values.items()}
        try:
            raw = await query.request("/api/zs/logs/context", params)
        except TraceNotFoundError:
            contexts.append(
                SurroundingLogs(before=[], log=record, after=[], partial=True)
            )
        else:
            contexts.append(check_response(SurroundingLogs, raw, "surrounding logs"))
    return contexts


def merge_contexts(contexts: Sequence[SurroundingLogs]) -> list[Run]:
    """Join the overlapping ones among `contexts`, and return the runs oldest first."""
    runs: list[Run] = []
    latest: dict[str, Run] = {}
    for context in reversed(contexts):
        records = [*context["before"], context["log"], *context["after"]]
        process, at = _process(context["log"]), len(context["before"])
        run = latest.get(process)
        if run and (start := _overlap(run, records, at)) is not None:
            run.records += records[len(run.records) - start :]
            run.matches.append(start + at)
        else:
            latest[process] = Run(records, [at])
            runs.append(latest[process])
    return runs


def marked_lines(
    runs: Sequence[Run], lines: Iterator[tuple[str, bool]]
) -> Iterator[tuple[str, bool]]:
    """Mark the matches among `lines`, one for each record, and separate the runs."""
    for number, run in enumerate(runs):
        if number:
            yield _SEPARATOR, False
        for index in range(len(run.records)):
            line, is_error = next(lines)
            yield f"{'>' if index in run.matches else ' '} {line}", is_error


def _overlap(run: Run, records: Sequence[Mapping[str, object]], at: int) -> int | None:
    """Return the index in `run` at which `records` start, whose match is at `at`."""
    known, new = ([record["id"] for record in each] for each in (run.records, records))
    # Ids repeat among identical records, but each match follows the previous one.
    for start in range(max(0, run.matches[-1] + 1 - at), len(known)):
        if all(a == b for a, b in zip(known[start:], new, strict=False)):
            return start
    return None


def _process(record: Mapping[str, object]) -> str:
    match record["resource"]:
        case {"attributes": list(attributes)}:
            return str(sorted(map(json.dumps, attributes)))
    return ""
