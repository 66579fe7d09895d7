"""The declaration of rules, whose decisions are logged at debug level."""

import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import wraps
from inspect import signature
from typing import (
    Final,
    LiteralString,
    NamedTuple,
    ParamSpec,
    SupportsFloat,
    TypeVar,
    cast,
)

LOGGER: Final = logging.getLogger("zerostate.decisions")

_Parameters = ParamSpec("_Parameters")
_Result = TypeVar("_Result")


@dataclass
class Rule:
    """A function that makes one decision of a diagnosis.

    Attributes:
        function: The implementation. `make accuracy` replaces it to disable the rule.
        decisive: The boolean value of the results with which the rule decides something.
    """

    function: Callable[..., object]
    decisive: bool


RULES: Final[dict[str, Rule]] = {}
"""All declared rules by name, such as ``holds.idle.judge``."""


class Unmet(NamedTuple):
    """The return value of a rule's generator that says why it has yielded nothing.

    The log quotes `condition`, so it must not have text from telemetry.
    """

    condition: LiteralString
    figures: Mapping[str, SupportsFloat]


def unmet(condition: LiteralString, **figures: SupportsFloat) -> Unmet:
    return Unmet(condition, figures)


class Consultation(NamedTuple):
    """One call of a rule. `decision_log.describe` turns it into text."""

    rule: str
    arguments: Mapping[str, object]
    result: object
    applies: bool


def rule(function: Callable[_Parameters, _Result]) -> Callable[_Parameters, _Result]:
    """Declare a rule that decides something if its result is true, or it yields anything."""
    return _logged(function, decisive=True)


def requirement(
    function: Callable[_Parameters, _Result],
) -> Callable[_Parameters, _Result]:
    """Declare a rule that decides something if its result is false, by rejecting a candidate."""
    return _logged(function, decisive=False)


def note(name: LiteralString, **values: object) -> None:
    """Log a result that several rules have led to, such as a period or an incident."""
    if LOGGER.isEnabledFor(logging.DEBUG):
        LOGGER.debug(name, extra={"noted": values})


def _logged(
    function: Callable[_Parameters, _Result], *, decisive: bool
) -> Callable[_Parameters, _Result]:
    module = function.__module__.rpartition(".incidents.")[2]
    name = f"{module}.{function.__name__.lstrip('_')}"
    declared = RULES[name] = Rule(function, decisive)

    @wraps(function)
    def logged(*args: _Parameters.args, **kwargs: _Parameters.kwargs) -> _Result:
        result = cast("_Result", declared.function(*args, **kwargs))
        if not LOGGER.isEnabledFor(logging.DEBUG):
            return result
        arguments = signature(function).bind(*args, **kwargs).arguments

        def log(outcome: object) -> None:
            has_result = bool(outcome) and not isinstance(outcome, Unmet)
            applies = has_result is decisive
            consultation = Consultation(name, arguments, outcome, applies)
            LOGGER.debug(name, extra={"consultation": consultation})

        if isinstance(result, Iterator):
            return cast("_Result", _logging_items(result, log))
        log(result)
        return result

    return logged


def _logging_items(
    items: Iterator[object], log: Callable[[object], None]
) -> Iterator[object]:
    """Yield the items of a rule's generator, then log those that the caller consumed, or its `Unmet`.

    The rest is not evaluated, because logging must not change a result.
    """
    read, returned = [], None
    try:
        while True:
            read.append(next(items))
            yield read[-1]
    except StopIteration as end:
        returned = end.value
    except GeneratorExit:
        pass
    log(read or returned)
