"""The stack's answer to one question, beside the truth."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Answer:
    name: str
    seen: object
    truth: object
    explained_by: tuple[str, ...] = ()
    """The kinds of gap, any of which tells the user why the answer is missing."""

    @property
    def is_right(self) -> bool:
        return self.seen == self.truth

    def __str__(self) -> str:
        return f"{self.name}: {self.seen!r} instead of {self.truth!r}"
