"""Span times from a virtual clock."""

import sys


def time_spans_by(wall_ns, monkeypatch):
    """Replace the wall clock in the loaded modules that time spans, or validate their times."""
    packages = "opentelemetry.sdk.trace", "zerostate."
    for name, module in sys.modules.copy().items():
        if name.startswith(packages) and "time_ns" in vars(module):
            monkeypatch.setattr(module, "time_ns", wall_ns)
