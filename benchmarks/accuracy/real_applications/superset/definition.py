"""Apache Superset, whose SQL Lab runs queries as Celery jobs, with stock OpenTelemetry."""

import base64
import hmac
import json
from collections.abc import Callable

from benchmarks.accuracy.real_applications.application import Application, Edit, Route
from benchmarks.accuracy.real_applications.superset import faults
from benchmarks.accuracy.real_applications.traffic import ITEMS

API = "/api/v1"
CELERY = "celery --app superset.tasks.celery_app:app"
SECRET_KEY = b"laboratory" * 4
WAREHOUSE_URL = "postgresql+psycopg2://app:app@127.0.0.1:5432/warehouse"
JOBS_QUERY = (
    "SELECT start_time / 1000, coalesce(end_time - start_time, 0) / 1000,"
    " status <> 'success' FROM query"
)


def _access_token() -> str:
    """Return the administrator's JSON Web Token, which never expires."""

    def encode(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    parts = ({"alg": "HS256", "typ": "JWT"}, {"sub": "1", "type": "access"})
    message = b".".join(encode(json.dumps(part).encode()) for part in parts)
    return (
        message + b"." + encode(hmac.digest(SECRET_KEY, message, "sha256"))
    ).decode()


def _job(weight: float, sql: str) -> Route:
    body = {"database_id": 1, "schema": "public", "sql": sql, "runAsync": True}
    return Route(weight, f"{API}/sqllab/execute/", "POST", body, 202)


def _populate(send: Callable[[Route], None]) -> None:
    def create(kind: str, **fields: object) -> None:
        send(Route(0, f"{API}/{kind}/", "POST", fields, 201))

    create(
        "database",
        database_name="warehouse",
        sqlalchemy_uri=WAREHOUSE_URL,
        allow_run_async=True,
    )
    create("dataset", database=1, schema="public", table_name="visits")
    for number in range(1, ITEMS + 1):
        title = f"Store {number}"
        create("dashboard", dashboard_title=title, published=True)
        create(
            "chart",
            slice_name=title,
            viz_type="table",
            params="{}",
            datasource_id=1,
            datasource_type="table",
            dashboards=[number],
        )
        create("saved_query", db_id=1, label=title, schema="public", sql="SELECT 1")


CHART_QUERY = {
    "datasource": {"id": 1, "type": "table"},
    "queries": [
        {"metrics": ["count"], "filters": [{"col": "store", "op": "==", "val": "$id"}]}
    ],
}
ROUTES = (
    _job(10, "SELECT count(*), sum(amount) FROM store_revenue WHERE store = $id"),
    _job(8, "SELECT days, count(*) FROM shipments WHERE store = $id GROUP BY days"),
    _job(8, "SELECT id, amount FROM refunds WHERE store = $id LIMIT 20"),
    Route(5, f"{API}/chart/data", "POST", CHART_QUERY),
    Route(10, f"{API}/chart/$id"),
    Route(2, f"{API}/chart/$id", "PUT", {"description": "$word $unique"}),
    Route(12, f"{API}/dashboard/$id"),
    Route(5, f"{API}/dashboard/$id/charts"),
    Route(2, f"{API}/dashboard/?q=(page_size:5)"),
    Route(2, f"{API}/dashboard/9000$id", status=404),
    Route(3, f"{API}/database/"),
    Route(10, f"{API}/saved_query/$id"),
    Route(3, f"{API}/saved_query/$id", "PUT", {"description": "$word $unique"}),
    Route(8, f"{API}/me/"),
    Route(10, "/static/assets/images/favicon.png"),
)

APPLICATION = Application(
    name="superset",
    setup_commands=("python populate.py",),
    web_command="gunicorn --bind 127.0.0.1:$port --threads 8 --timeout 300"
    " --keep-alive 120 superset.app:create_app()",
    worker_command=f"{CELERY} worker --concurrency 2 --loglevel INFO --hostname worker@laboratory"
    " --without-gossip --without-mingle --without-heartbeat",
    releases_restart_worker=False,
    scheduler_command=f"{CELERY} beat --loglevel INFO",
    tracer_command="opentelemetry-instrument",
    jobs_query=JOBS_QUERY,
    variables={"SUPERSET_CONFIG_PATH": "superset_config.py"},
    populate=_populate,
    health_path="/health",
    headers={"Authorization": f"Bearer {_access_token()}"},
    routes=ROUTES,
    requests_per_s=2.2,
    faults=(
        "table_lock",
        "read_only_database",
        "delayed_database",
        "stopped_cache",
        "frozen_process",
        "failing_release",
        faults.killed_worker.__name__,
        faults.frozen_worker.__name__,
        faults.warehouse_lock.__name__,
        faults.missing_warehouse_table.__name__,
        faults.slow_warehouse_view.__name__,
    ),
    busy_table="saved_query",
    column=("slices", "viz_type"),
    expensive_route=Route(0, f"{API}/chart/?q=(page_size:100)"),
    expensive_route_pattern="/chart/",
    failing_edit=Edit(
        "superset_config.py",
        'request.headers.get("Team", "everyone")',
        'request.environ["HTTP_TEAM"]',
        "KeyError|HTTP_TEAM|add_audience",
        "requires a header that clients do not send",
    ),
)
