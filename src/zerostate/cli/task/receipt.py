"""The output and the exit code of ``zerostate task verify``."""

import time
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from typing import TYPE_CHECKING, Final

from zerostate.cli.failures import EXIT_CONTRADICTED, EXIT_OK, EXIT_UNDECIDED, one_line
from zerostate.execution.proof import ReceiptVerdict
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.execution.rerun import Verdict

VERDICT_EXIT_CODES: Final[Mapping["Verdict", int]] = {
    "confirmed": EXIT_OK,
    "contradicted": EXIT_CONTRADICTED,
    "undecided": EXIT_UNDECIDED,
}


def verdict_json(result: ReceiptVerdict) -> dict[str, object]:
    run = None if result.rerun is None else result.rerun.run
    return {
        "verdict": result.verdict,
        "reasons": list(result.reasons),
        "notes": list(result.notes),
        "beside": list(result.beside),
        "receipt": None if result.receipt is None else asdict(result.receipt),
        "witness": None if result.witness is None else asdict(result.witness),
        "rerun": None
        if run is None
        else {
            "outcome": run.outcome,
            "exit_code": run.exit_code,
            "trap": run.trap,
            "fuel_used": run.usage.fuel_used,
            "memory_peak_bytes": run.usage.memory_peak_bytes,
            "output_bytes": len(run.output),
        },
    }


def verdict_lines(result: ReceiptVerdict) -> Iterator[tuple[str, bool]]:
    if result.receipt is not None:
        values = asdict(result.receipt)
        width = max(map(len, values))
        for name, value in values.items():
            yield f"  {name.ljust(width)}  {one_line(str(value))}", False
    if result.witness is not None:
        seen_s = result.witness.seen_unix_ns // NS_PER_S
        at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seen_s))
        yield (
            f"{result.witness.witness} witnessed the receipt at {at}.",
            False,
        )
    if result.beside:
        yield (
            f"Checked against files in the same directory: {', '.join(result.beside)}.",
            False,
        )
    was_rerun = result.rerun is not None and result.rerun.run is not None
    method = " by re-execution" if was_rerun else ""
    yield f"The receipt is {result.verdict}{method}.", result.verdict == "contradicted"
    for reason in result.reasons:
        yield f"  {one_line(reason)}", True
    for note in result.notes:
        yield note, False
