"""Feature flags with a percentage rollout, reported as OpenTelemetry's conventions specify."""

import random

from opentelemetry import trace
from settings import setting


def is_enabled(key: str) -> bool:
    """Evaluate a flag for the current request, and add the result to its span."""
    enabled = random.randrange(100) < int(setting(f"{key}_percent"))
    trace.get_current_span().add_event(
        "feature_flag.evaluation",
        {
            "feature_flag.key": key,
            "feature_flag.result.variant": "on" if enabled else "off",
        },
    )
    return enabled
