"""The search for a recording or scenario that gets worse when a rule is disabled.

A survey first runs every case once, and records which rules decide in it. Each rule is
then disabled, and only those cases are repeated: first the tests of the rule's own
package, which are the likeliest to fail, and then the others, each by increasing cost.
"""

import json
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from inspect import signature
from pathlib import Path
from types import NoneType
from typing import NamedTuple, TypeAlias, get_args, get_origin

from zerostate.trace_analysis.incidents.shared.decisions import RULES, Rule

Figures: TypeAlias = list[int]
"""The scores of one run of a case. Higher is better."""

_Function: TypeAlias = Callable[..., object]


class Case(NamedTuple):
    """A recording or a test. `run` returns no figures if it says nothing about rules."""

    name: str
    run: Callable[[], Figures]


class Verdict(NamedTuple):
    rule: str
    is_needed: bool
    evidence: str


class _Survey(NamedTuple):
    """The outcome of a case while all rules are enabled."""

    cpu_s: float
    figures: Figures
    deciding_rules: list[str]


def ablate(
    names: Iterable[str], cases: Sequence[Case], cache: Path
) -> Iterator[Verdict]:
    """Yield the verdict on each named rule. Cases in the `cache` file are not surveyed again."""
    surveys = _survey_all(cases, cache)
    by_cost = sorted(cases, key=lambda case: surveys[case.name].cpu_s)
    deciding = {
        name: [case for case in by_cost if name in surveys[case.name].deciding_rules]
        for name in names
    }
    # A rule that decides in few cases has its verdict soonest.
    for name in sorted(deciding, key=lambda name: (len(deciding[name]), name)):
        yield _judge(name, deciding[name], surveys)


def _judge(name: str, cases: Sequence[Case], surveys: dict[str, _Survey]) -> Verdict:
    disabled = _never_deciding(RULES[name])
    if disabled is None:
        return Verdict(name, True, "cannot be disabled, because its result is required")
    package = f"/{name.partition('.')[0]}/"
    for case in sorted(cases, key=lambda case: package not in case.name):
        with _replaced(RULES[name], disabled):
            figures = case.run()
        # The second run rules out a case that has become worse for another reason.
        if _is_worse(figures, surveys[case.name].figures) and _is_worse(
            figures, case.run()
        ):
            return Verdict(name, True, f"needed by {case.name}")
    return Verdict(name, False, f"NOT NEEDED; it decides in {len(cases)} cases")


def _is_worse(figures: Figures, baseline: Figures) -> bool:
    return any(new < old for new, old in zip(figures, baseline, strict=False))


def _never_deciding(rule: Rule) -> _Function | None:
    """Return a replacement for a rule, or None if its return type has no neutral value."""
    annotation = signature(rule.function).return_annotation
    kind = get_origin(annotation) or annotation
    if kind is bool:
        return lambda *_args, **_kwargs: not rule.decisive
    if not rule.decisive:
        return None
    if NoneType in get_args(annotation):
        return lambda *_args, **_kwargs: None
    if kind in (Iterator, Generator):
        return lambda *_args, **_kwargs: iter(())
    if kind in (int, list, dict):
        return lambda *_args, **_kwargs: kind()
    return None


@contextmanager
def _replaced(rule: Rule, function: _Function) -> Iterator[None]:
    original, rule.function = rule.function, function
    try:
        yield
    finally:
        rule.function = original


def _survey_all(cases: Sequence[Case], cache: Path) -> dict[str, _Survey]:
    stored = json.loads(cache.read_text()) if cache.exists() else {}
    surveys = {name: _Survey(*fields) for name, fields in stored.items()}
    cache.parent.mkdir(exist_ok=True)
    for case in cases:
        if case.name not in surveys:
            surveys[case.name] = _survey(case)
            cache.write_text(json.dumps(surveys))
    return surveys


def _survey(case: Case) -> _Survey:
    deciding: set[str] = set()
    started_s = time.process_time()
    with ExitStack() as stack:
        for name, rule in RULES.items():
            stack.enter_context(_replaced(rule, _observed(name, deciding)))
        figures = case.run()
    cpu_s = time.process_time() - started_s
    return _Survey(cpu_s, figures, sorted(deciding) if figures else [])


def _observed(name: str, deciding: set[str]) -> _Function:
    """Wrap a rule so that it adds its name to `deciding` whenever it decides."""
    function, decisive = RULES[name].function, RULES[name].decisive

    def observed_items(items: Iterator[object]) -> Iterator[object]:
        for item in items:
            deciding.add(name)
            yield item

    def observed(*args: object, **kwargs: object) -> object:
        result = function(*args, **kwargs)
        if isinstance(result, Iterator):
            return observed_items(result)
        if bool(result) is decisive:
            deciding.add(name)
        return result

    return observed
