"""The stack's metrics about itself in ``/metrics``."""

from collections.abc import Iterator

from zerostate.stack.alerts.service import AlertingService
from zerostate.stack.api.prometheus.exposition import unsuffixed
from zerostate.stack.api.prometheus.self_metrics import SelfMetrics, metric_store_lines
from zerostate.stack.app.background_health import background_lines
from zerostate.stack.app.incident_health import metric_lines
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.store import Store
from zerostate.stack.store.factory import damaged_files


def own_metric_lines(
    metrics: SelfMetrics,
    store: Store,
    evaluator: Evaluator,
    alerts: AlertingService,
    *,
    is_open: bool,
) -> Iterator[str]:
    yield from metrics.lines(is_open=is_open)
    yield from metric_store_lines(store.metrics, is_open=is_open)
    yield from metric_lines(evaluator, is_open=is_open)
    yield from background_lines(alerts.alerting, is_open=is_open)
    yield from unsuffixed(
        "gauge",
        "zerostate_store_damaged_files",
        "Segment files that are damaged, missing or quarantined; results are partial.",
        [({"signal": name}, count) for name, count in damaged_files(store).items()],
        is_open=is_open,
    )
