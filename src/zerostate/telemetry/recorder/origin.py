"""Per-tracer state that every span references."""

from typing import TYPE_CHECKING, Final, final

from zerostate.telemetry.recorder.attributes import NUMBER_TYPES
from zerostate.telemetry.sanitising.plain_values import PLAIN_TYPES

if TYPE_CHECKING:
    from zerostate.telemetry.recorder.core import RecorderCore
    from zerostate.telemetry.recorder.scope import Scope


@final
class Origin:
    """A tracer's scope and its provider's core, shared by all of the tracer's spans."""

    __slots__ = (
        "core",
        "count_ended",
        "count_started",
        "max_attributes",
        "open_spans",
        "plain_types",
        "put",
        "scope",
    )

    def __init__(self, core: "RecorderCore", scope: "Scope") -> None:
        self.core: Final = core
        self.scope: Final = scope
        # Copied to save an attribute lookup on the hot path.
        self.count_started: Final = core.count_started
        self.count_ended: Final = core.count_ended
        self.open_spans: Final = core.open_spans.owners
        self.put = core.put
        self.max_attributes: Final = core.limits.max_attributes
        self.plain_types: Final = (
            PLAIN_TYPES if core.limits.max_value_chars is None else NUMBER_TYPES
        )
