"""Redaction of the log records that FastAPI exports with ``auto_configure``."""

import functools
from collections.abc import Callable
from types import ModuleType
from typing import Any

from zerostate.telemetry.runtime.private_patches import patch_when_imported

_callback: Callable[[], None] | None = None


def before_auto_configure(callback: Callable[[], None]) -> None:
    """Set the function to call before FastAPI would install its own logger provider.

    Not at FastAPI's import, because the application may want to install a provider.
    """
    global _callback  # noqa: PLW0603  # process-wide state
    _callback = callback
    _register()


@functools.cache
def _register() -> None:
    patch_when_imported("fastapi.telemetry._runtime", _patch)


def _patch(module: ModuleType) -> None:
    original = vars(module)["_configure_from_environment"]

    @functools.wraps(original)
    def configure(*args: Any, **kwargs: Any) -> object:  # noqa: ANN401  # passed on
        config = args[0] if args else None
        if _callback and isinstance(config, dict) and config.get("auto_configure"):
            _callback()
        return original(*args, **kwargs)

    vars(module)["_configure_from_environment"] = configure
