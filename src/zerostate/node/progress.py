"""Progress callback for long-running operations."""

from collections.abc import Mapping
from typing import Protocol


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
