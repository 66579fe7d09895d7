"""Progress callback for long-running operations."""

from collections.abc import Mapping
from typing import Protocol, final


class Progress(Protocol):
    """Progress callback, invoked once per stage. Asynchronous because it may write to a client."""

    async def __call__(
        self, stage: str, text: str, data: Mapping[str, object] | None = None, /
    ) -> None:
        """Report a stage.

        Args:
            stage: Machine-readable name, e.g. ``guild.formed``.
            text: Human-readable description.
            data: Optional JSON-serialisable details.
        """


@final
class BufferedProgress:
    """Progress callback that buffers stages, to be reported only if the attempt succeeds."""

    def __init__(self) -> None:
        self._stages: list[tuple[str, str, Mapping[str, object] | None]] = []

    async def __call__(
        self, stage: str, text: str, data: Mapping[str, object] | None = None, /
    ) -> None:
        self._stages.append((stage, text, data))

    async def report(self, progress: Progress) -> None:
        for stage in self._stages:
            await progress(*stage)
