"""Redaction of secrets and sensitive data in spans and logs before export.

Rules come from the attribute registry's sensitivity classes
(`zerostate.semconv.sensitivity`) and from patterns of known secrets.
"""

from zerostate._base.redaction.secret_names import REDACTED as REDACTED
from zerostate.telemetry.sanitising.config import Action as Action
from zerostate.telemetry.sanitising.config import Audience as Audience
from zerostate.telemetry.sanitising.config import SanitiseConfig as SanitiseConfig
from zerostate.telemetry.sanitising.sanitiser import Sanitiser as Sanitiser
from zerostate.telemetry.sanitising.sanitiser import build_sanitiser as build_sanitiser

__all__ = [
    "REDACTED",
    "Action",
    "Audience",
    "SanitiseConfig",
    "Sanitiser",
    "build_sanitiser",
]
