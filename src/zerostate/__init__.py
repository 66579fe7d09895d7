"""ZeroState: distributed tracing for a peer-to-peer task network.

This module exports the entry points for tracing a service. They are imported lazily to
keep ``import zerostate`` fast.

PYTEST_DONT_REWRITE: pytest would otherwise warn if this package, which contains a plugin,
is imported before pytest starts.
"""

from typing import TYPE_CHECKING

from zerostate.compiled import finder

if TYPE_CHECKING:
    from zerostate.telemetry import TelemetryConfig as TelemetryConfig
    from zerostate.telemetry import TelemetryHandle as TelemetryHandle
    from zerostate.telemetry import init_tracer as init_tracer

__version__ = "0.9.0.dev0"

__all__ = ["TelemetryConfig", "TelemetryHandle", "__version__", "init_tracer"]


finder.install()


def __getattr__(name: str) -> object:
    if name in __all__:
        from zerostate import telemetry  # noqa: PLC0415  # loaded on first use

        return getattr(telemetry, name)
    raise AttributeError(f"module 'zerostate' has no attribute {name!r}")
