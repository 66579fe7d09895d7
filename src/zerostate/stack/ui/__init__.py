"""The web UI and its access control.

The routes serve static files, which call the query API (`zerostate.stack.api`) on the
same origin. `AccessGuard` protects both.
"""

from zerostate.stack.ui.guard import AccessGuard as AccessGuard
from zerostate.stack.ui.routes import ui_routes as ui_routes

__all__ = ["AccessGuard", "ui_routes"]
