"""The parts of a task's price, as its requester computed them from the receipt."""

from typing import Final

from zerostate.errors import DeadlineError, OutOfFuelError, OutputLimitError
from zerostate.evidence.receipt import Receipt
from zerostate.semconv import attributes as attr
from zerostate.stack.task_network.job_spans import count_of
from zerostate.stack.task_network.schemas import FuelCharge, PriceParts
from zerostate.verification.span_selection import result_spans
from zerostate.verification.traces import Trace

_BILLED_IN_FULL: Final = frozenset(
    {DeadlineError.code, OutOfFuelError.code, OutputLimitError.code}
)
"""The outcomes besides traps whose receipt has the fuel limit as its fuel."""


def price_parts(trace: Trace, receipt: Receipt, sha256: str) -> PriceParts | None:
    """Return the parts of a charged receipt's price, unless the spans do not account for it."""
    recorded = next(
        (
            span.attributes
            for span in result_spans(trace)
            if span.attributes.get(attr.RECEIPT_SHA256) == sha256
            and attr.PRICE_BASE in span.attributes
        ),
        {},
    )
    base, rate, for_fuel = (
        count_of(recorded.get(key))
        for key in (attr.PRICE_BASE, attr.PRICE_PER_GIGAFUEL, attr.PRICE_FOR_FUEL)
    )
    if base is None or not 0 < receipt.price <= base + (for_fuel or 0):
        return None
    fuel: FuelCharge | None = None
    if rate is not None and for_fuel is not None:
        fuel = {
            "fuel": str(receipt.fuel_used),
            "isLimit": bool(receipt.trap) or receipt.outcome in _BILLED_IN_FULL,
            "perGigafuel": str(rate),
            "amount": str(for_fuel),
        }
    above_cap = base + (for_fuel or 0) - receipt.price
    return {"base": str(base), "fuel": fuel, "aboveCap": str(above_cap)}
