"""The moment from which tracing code may import Celery's modules.

``import celery`` loads almost nothing, because the patches of gevent or eventlet follow it.
Modules that an instrumentation loaded before them would keep the blocking functions.
"""

import functools
import sys
from collections.abc import Callable
from typing import Any

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import after_patching, when_imported


def on_celery_app(callback: Callable[[], None]) -> None:
    """Call `callback` once a Celery application exists."""
    # gevent's patch itself creates one, when it inspects Celery's lazy objects.
    call_once = functools.cache(lambda: after_patching(callback))

    def adapt(module: Any) -> None:  # noqa: ANN401  # a module
        initialise = module.Celery.__init__

        @functools.wraps(initialise)
        def initialise_and_call(*args: object, **kwargs: object) -> None:
            with HIDDEN_FRAME:
                initialise(*args, **kwargs)
            call_once()

        module.Celery.__init__ = initialise_and_call
        if getattr(sys.modules.get("celery._state"), "_apps", None):
            call_once()

    when_imported("celery.app.base", adapt)
