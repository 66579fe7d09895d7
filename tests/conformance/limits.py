"""The known limits of setups; see ``limits.toml``."""

import tomllib
from pathlib import Path
from typing import NamedTuple

from conformance.questions.answer import Answer


class Limit(NamedTuple):
    reason: str
    setups: list[str]
    answers: dict[str, str]
    gap: str = ""

    def covers(self, answer: Answer) -> bool:
        return self.answers.get(answer.name) == repr(answer.seen)


_TEXT = Path(__file__).with_suffix(".toml").read_text(encoding="utf-8")
LIMITS = [Limit(**table) for table in tomllib.loads(_TEXT)["limit"]]
