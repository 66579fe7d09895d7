"""What a module printed beside its output; no receipt speaks of it."""

from dataclasses import dataclass
from typing import Final, final

MAX_SHOWN_BYTES: Final = 16 << 10
"""How much of the end is shown, some two hundred lines; files have all that is kept."""


@final
@dataclass(frozen=True, slots=True)
class Printed:
    """The standard streams beside the output."""

    stderr: bytes = b""
    """The end of standard error."""

    stdout: bytes = b""
    """What a module that failed had written to standard output."""

    def files(self) -> dict[str, bytes]:
        """Return each that is not empty, by its name."""
        streams = {"stderr": self.stderr, "stdout": self.stdout}
        return {name: printed for name, printed in streams.items() if printed}

    def as_json(self) -> dict[str, object]:
        """Return the end of each stream for the control API; None if it is empty."""
        return {
            "stderr_bytes": len(self.stderr) or None,
            "stderr_preview": shown_end(self.stderr) or None,
            "stdout_bytes": len(self.stdout) or None,
            "stdout_preview": shown_end(self.stdout) or None,
        }


NOTHING_PRINTED: Final = Printed()


def shown_end(printed: bytes) -> str:
    """Return `end_of` what was printed as text; control characters are still in it."""
    return end_of(printed).decode(errors="replace")


def end_of(printed: bytes) -> bytes:
    """Return the end of `printed`, from the beginning of a line if some is left out."""
    end = printed[-MAX_SHOWN_BYTES:]
    if len(end) < len(printed):
        _, newline, whole_lines = end.partition(b"\n")
        end = whole_lines if newline else end
    return end
