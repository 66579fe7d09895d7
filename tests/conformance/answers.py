"""The stack's answers about each recording. As a command, it prints the wrong ones."""

import argparse
import asyncio
import sys
from collections import Counter
from functools import cache
from typing import NamedTuple

from conformance.limits import LIMITS, Limit
from conformance.questions import calls, errors, outage, requests
from conformance.questions.answer import Answer
from conformance.recorded import Period, Recorded
from conformance.setups import Setup, load_setups
from conformance.views import views_of

SCENARIO_QUESTIONS = (
    requests.services,
    requests.proxy,
    requests.endpoints,
    requests.consumer,
    requests.traces,
    errors.error_groups,
    errors.logs,
    calls.queries,
    calls.service_graph,
)


class Result(NamedTuple):
    """The findings about a setup.

    Attributes:
        gaps: The kinds of the application's gaps.
        all_gaps: The gaps of the application and its proxy, as the API returns them.
    """

    answers: list[Answer]
    gaps: frozenset[str]
    limits: list[Limit]
    all_gaps: list[dict]

    def verdict(self, answer: Answer) -> str:
        if answer.is_right:
            return "right"
        # A gap that the setup happens to have does not explain a limit.
        for limit in self.limits:
            if limit.covers(answer):
                return "gap" if limit.gap in self.gaps else "wrong"
        return "gap" if self.gaps.intersection(answer.explained_by) else "wrong"

    @property
    def wrong(self) -> list[Answer]:
        return [answer for answer in self.answers if self.verdict(answer) == "wrong"]


async def examine(setup: Setup) -> Result:
    recorded = Recorded(setup)
    phases = recorded.phases
    answers = []
    # Each part has its own stack, because views round their time range to minutes.
    async with views_of(recorded, phases["scenario"]) as views:
        gaps = await views.gaps()
        unfiltered = await views.get("gaps")
        assert unfiltered["complete"]
        for ask in SCENARIO_QUESTIONS:
            answers += [answer async for answer in ask(recorded, views)]
    if "outage" in phases:
        period = Period(phases["healthy"].start_s, phases["recovered"].end_s)
        async with views_of(recorded, period) as views:
            answers += [answer async for answer in outage.incidents(recorded, views)]
    answers.append(Answer("gaps/needless", _needless(gaps, answers), []))
    if setup.remedies:
        answers.append(
            Answer("gaps/after the remedy", sorted(gaps & {*setup.remedy}), [])
        )
    limits = [each for each in LIMITS if setup.name in each.setups]
    return Result(answers, gaps, limits, unfiltered["gaps"])


@cache
def result_of(name: str) -> Result:
    """Examine a setup, once per process."""
    return asyncio.run(examine(load_setups()[name]))


def _needless(gaps: frozenset[str], answers: list[Answer]) -> list[str]:
    """Return the gaps that concern some answers, although all of those are right."""
    concerned = {kind for answer in answers for kind in answer.explained_by}
    needed = {
        kind
        for answer in answers
        if not answer.is_right
        for kind in answer.explained_by
    }
    return sorted(gaps & (concerned - needed))


def main() -> None:
    setups = load_setups()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("setups", nargs="*", help="default: all that are recorded")
    recorded = [name for name, setup in setups.items() if setup.client_path.exists()]
    total = Counter()
    for name in parser.parse_args().setups or recorded:
        if name not in recorded:
            parser.error(f"{name} has no recording; choose from {recorded}")
        result = result_of(name)
        verdicts = Counter(map(result.verdict, result.answers))
        total += verdicts
        gaps = ", ".join(sorted(result.gaps)) or "none"
        sys.stdout.write(f"{name}: {_summary(verdicts)}; gaps: {gaps}\n")
        sys.stdout.writelines(f"    {answer}\n" for answer in result.wrong)
    sys.stdout.write(f"total: {_summary(total)}\n")
    sys.exit(bool(total["wrong"]))


def _summary(verdicts: Counter) -> str:
    return "{right} right, {gap} explained by a gap, {wrong} wrong".format_map(verdicts)


if __name__ == "__main__":
    main()
