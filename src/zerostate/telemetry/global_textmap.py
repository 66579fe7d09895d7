"""Safe import of ``opentelemetry.propagate``.

That module raises on import if OTEL_PROPAGATORS names a propagator that is not installed,
which would crash the application.
"""

import os
from typing import Final

PROPAGATORS_VARIABLE: Final = "OTEL_PROPAGATORS"

try:
    from opentelemetry import propagate
except Exception:  # noqa: BLE001  # third-party code; reported later
    _names = os.environ.pop(PROPAGATORS_VARIABLE)
    try:
        from opentelemetry import propagate
    finally:
        os.environ[PROPAGATORS_VARIABLE] = _names

__all__ = ["PROPAGATORS_VARIABLE", "propagate"]
