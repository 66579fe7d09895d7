"""Fields of the report that a node returns for a task."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from zerostate.errors import OutputError

OUTPUT_NAME: Final = "output"
"""Name of the output in the directory that a report's ``kept_in`` names."""

Response = Mapping[str, object]


def object_field(response: Response, name: str) -> Response | None:
    """Return the JSON object under `name`, or None if it is absent or not an object."""
    value = response.get(name)
    return value if isinstance(value, dict) else None


def archived_output(task: Response) -> bytes:
    """Read a task's output from the node's archive, or raise `OutputError`."""
    kept_in = task.get("kept_in")
    if not isinstance(kept_in, str):
        raise OutputError("the node did not store the output; see its log")
    source = Path(kept_in) / OUTPUT_NAME
    try:
        return source.read_bytes()
    except OSError as exc:
        raise OutputError(f"{source}: {exc.strerror}") from exc


class _Mismatch(NamedTuple):
    executor: str
    reason: str


class _Check(NamedTuple):
    task_id: str
    executor: str
    price: int


class SpotCheck(NamedTuple):
    """The ``spot_check`` field of a task's report."""

    verdict: str
    mismatches: tuple[_Mismatch, ...]
    reason: str | None
    checks: tuple[_Check, ...]
    """The re-executions by other executors that the node pays for."""
    checked_task: str | None

    @property
    def cost(self) -> int:
        return sum(check.price for check in self.checks)


def spot_check_of(report: Response) -> SpotCheck | None:
    """Return the spot check of a report, or None if it has none."""
    fields = report.get("spot_check")
    if not isinstance(fields, dict):
        return None
    # Records of earlier versions lack the fields of checks by other executors.
    checks = fields.get("checks", ())
    return SpotCheck(
        fields["verdict"],
        tuple(_Mismatch(m["executor"], m["reason"]) for m in fields["mismatches"]),
        fields.get("reason"),
        tuple(_Check(c["task_id"], c["executor"], c["price"]) for c in checks),
        fields.get("checked_task"),
    )


def unreproduced_of(report: Response) -> tuple[_Mismatch, ...]:
    """Return the failures and prices that a check or another executor did not reproduce."""
    entries = report.get("unreproduced")
    if not isinstance(entries, list):
        return ()
    return tuple(_Mismatch(each["executor"], each["reason"]) for each in entries)


class Move(NamedTuple):
    """The reassignment of a task whose executor was lost, failed or was contradicted."""

    from_executor: str
    to_executor: str


def moves_of(report: Response) -> tuple[Move, ...]:
    entries = report.get("moves")
    if not isinstance(entries, list):
        return ()
    return tuple(Move(each["from"], each["to"]) for each in entries)


def unconfirmed_payments(task_id: str, report: Response) -> dict[str, int]:
    """Return the prices, by task id, that are due and that a report does not show as paid."""
    check = spot_check_of(report)
    prices = {each.task_id: each.price for each in check.checks} if check else {}
    match report:
        case {"receipt": {"verified": True, "price": int(price)}, "payment": None}:
            prices[task_id] = price
    return {key: price for key, price in prices.items() if price}
