"""The stack's metrics about itself in ``/metrics``."""

from collections.abc import Iterator

from prometheus_client import Metric

from zerostate.stack.alerts.service import AlertingService
from zerostate.stack.api.prometheus.exposition import unsuffixed
from zerostate.stack.api.prometheus.self_metrics import (
    SelfMetrics,
    metric_store_families,
)
from zerostate.stack.app.background_health import background_families
from zerostate.stack.app.incident_health import evaluator_families
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.store import Store
from zerostate.stack.store.factory import damaged_files


def own_families(
    metrics: SelfMetrics, store: Store, evaluator: Evaluator, alerts: AlertingService
) -> Iterator[Metric]:
    yield from metrics.families()
    yield from metric_store_families(store.metrics)
    yield from evaluator_families(evaluator)
    yield from background_families(alerts.alerting)
    yield from unsuffixed(
        "gauge",
        "zerostate_store_damaged_files",
        "Segment files that are damaged, missing or quarantined; results are partial.",
        [({"signal": name}, count) for name, count in damaged_files(store).items()],
    )
