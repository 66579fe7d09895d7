"""Alerting: rules on TraceQL metrics, alert state tracking and webhook notifications."""

from zerostate.stack.alerts.alerting import Alerting as Alerting
from zerostate.stack.alerts.api import AlertsApi as AlertsApi
from zerostate.stack.alerts.watched_file import WatchedRules as WatchedRules
