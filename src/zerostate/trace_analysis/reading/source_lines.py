"""The source line that started a span."""

from collections.abc import Mapping
from typing import NamedTuple

from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text


class Frame(NamedTuple):
    file: str
    line: str
    function: str

    @property
    def text(self) -> str:
        line, function = self.line and f":{self.line}", self.function
        return f"{self.file}{line} in {function}" if function else f"{self.file}{line}"


def frame_of(attributes: Mapping[str, object]) -> Frame:
    return Frame(
        first_text(attributes, *keys.CODE_FILE),
        first_text(attributes, *keys.CODE_LINE),
        first_text(attributes, *keys.CODE_FUNCTION),
    )
