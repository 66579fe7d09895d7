"""The application on the UI port: the query APIs and the web UI."""

from collections.abc import Callable
from typing import Final

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import BaseRoute
from starlette.types import ASGIApp

from zerostate.stack.alerts.service import AlertingService
from zerostate.stack.analyses import Analyses
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.stack.api.native.logs import LogsApi
from zerostate.stack.api.native.metrics import MetricsApi
from zerostate.stack.api.native.trace.error_origin import ErrorOriginApi
from zerostate.stack.api.partial_results import PartialResults, damage_warnings
from zerostate.stack.api.query_limits import QueryLimits
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.app.background_health import background_warnings, service_warnings
from zerostate.stack.app.incident_health import health_fields, health_warnings
from zerostate.stack.collector import (
    health_route,
    readiness_route,
)
from zerostate.stack.derived.weighted_rollups import with_inferred_weights
from zerostate.stack.running import (
    RunningSpans,
    live_reader,
)
from zerostate.stack.server.overload import Overload
from zerostate.stack.store import Store
from zerostate.stack.store.factory import damaged_files
from zerostate.stack.store.logged_exceptions import with_logged_exceptions
from zerostate.stack.ui import ui_routes

_EXPORT_HINT: Final = "Send spans to the OTLP port (4318 by default; see --otlp-http)."


def ui_app(
    store: Store,
    problem: Callable[[], str],
    alerts: AlertingService | None,
    stack_routes: list[BaseRoute],
    running: RunningSpans | None = None,
    *,
    analyses: Analyses | None = None,
    overload: Overload | None = None,
    exporter_warnings: Callable[[], dict[str, str]] = dict,
) -> ASGIApp:
    running = RunningSpans() if running is None else running
    reader = with_logged_exceptions(store.reader, store.logs)
    if analyses:
        reader = with_inferred_weights(reader, analyses.data.sources.rates)

    # A stack with a rules file has its alerting from the start.
    with_rules = alerts.alerting if alerts and alerts.watched.path else None

    def warnings() -> dict[str, str]:
        return damage_warnings(damaged_files(store))

    app = Starlette(
        routes=[
            *stack_routes,
            health_route(
                problem,
                with_rules.firing_count if with_rules else None,
                lambda: (
                    warnings()
                    | (overload.warnings() if overload else {})
                    | background_warnings(alerts.alerting if alerts else None)
                    | exporter_warnings()
                    | (service_warnings(alerts) if alerts else {})
                    | (health_warnings(analyses.evaluator) if analyses else {})
                ),
                lambda: health_fields(analyses.evaluator) if analyses else {},
            ),
            readiness_route(problem),
            *AlertsApi(
                alerts,
                reader,
                lambda: store.counters.oldest_ns,
                queues=analyses.queues if analyses else None,
                logs=store.logs,
            ).routes(),
            *ErrorOriginApi(store.logs, live_reader(store.reader, running)).routes(),
            *MetricsApi(store.metrics).routes(),
            *LogsApi(store.logs, store.reader).routes(),
            *query_routes(
                store.reader,
                logs=store.logs,
                metrics=store.metrics,
                running=running,
                analyses=analyses,
            ),
            *tempo_routes(reader),
            *ui_routes(),
        ],
        exception_handlers={404: _not_found, 405: _not_allowed},
    )
    return QueryLimits(PartialResults(app, warnings))


async def _not_found(request: Request, _error: Exception) -> Response:
    return PlainTextResponse(
        f"Not found: {request.url.path}. Search traces at /search. {_EXPORT_HINT}\n",
        404,
    )


async def _not_allowed(request: Request, error: Exception) -> Response:
    # An exporter whose endpoint is the address of a page posts to that page.
    is_export = request.method == "POST" and not request.url.path.startswith("/api/")
    hint = f". {_EXPORT_HINT}\n" if is_export else ""
    headers = error.headers if isinstance(error, HTTPException) else None
    return PlainTextResponse(f"Method Not Allowed{hint}", 405, headers)
