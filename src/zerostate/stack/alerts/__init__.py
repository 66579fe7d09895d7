"""Alerting: rules on TraceQL metrics, alert state tracking and notifications."""

from zerostate.stack.alerts.alerting import Alerting as Alerting
from zerostate.stack.alerts.watched_file import WatchedRules as WatchedRules
