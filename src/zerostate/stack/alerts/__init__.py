"""Alerting: rules on TraceQL metrics, alert state tracking and notifications."""

from importlib import import_module

from zerostate.stack.alerts.alerting import Alerting as Alerting
from zerostate.stack.alerts.watched_file import WatchedRules as WatchedRules


def __getattr__(name: str) -> object:
    # A released name, whose class belongs to a higher layer.
    if name == "AlertsApi":
        return import_module("zerostate.stack.api.native.alerts").AlertsApi
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
