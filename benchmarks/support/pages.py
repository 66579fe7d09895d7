"""The requests of the web UI's main pages, sent as a browser sends them."""

import http.client
import time
from concurrent.futures import ThreadPoolExecutor

from benchmarks.support.servers import Server
from benchmarks.support.steady_traffic import TIMEOUT_S, Run, request
from zerostate.stack.api.live_views import DEFAULT_VIEWS, SHARED_PATHS
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS

PAGES = tuple(DEFAULT_VIEWS)

_CONNECTIONS = 6
"""A browser's limit for one origin."""

_FRAME = ("/healthz", "/api/zs/alerts", "/tempo/api/v2/search/tags?scope=span")
"""Requested once, when the application is loaded."""

_STATUS = {
    "overview": ("/api/zs/alerts", "/healthz", "/api/zs/ledger"),
    "services": ("/api/zs/ledger",),
}


def load_page(
    run: Run, server: Server, page: str, *, is_refresh: bool = False, hours: int = 0
) -> float:
    """Return the seconds until all sections of a page have a response.

    With `hours`, that range replaces the default one.
    """
    views = DEFAULT_VIEWS[page]
    if hours:
        views = [
            each._replace(length_ns=hours * 60 * MINUTE_NS)
            if each.length_ns >= 60 * MINUTE_NS
            else each
            for each in views
        ]
    targets = []
    for view in views:
        url = view.request(time.time_ns()).url
        target = f"{url.path}?{url.query}"
        if hours and view.length_ns == hours * 60 * MINUTE_NS:
            target = target.replace("step=1m", f"step={hours}m")
        if is_refresh and view.path in SHARED_PATHS:
            target += "&maxAge=5s"
        if view.path.endswith("findings") and not is_refresh:
            target += "&preview=true"
        targets.append(target)

    def get(target: str) -> None:
        address = server.query_url.removeprefix("http://")
        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        request(run, connection, target, None, {})
        connection.close()

    start_s = time.perf_counter()
    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        for target in () if is_refresh else _FRAME:
            pool.submit(get, target)
        # A page waits for these before it requests its views.
        if page == "overview":
            get("/api/v3/services")
        if page != "services":
            get("/api/zs/evaluation")
        list(pool.map(get, [*targets, *_STATUS.get(page, ())]))
        return time.perf_counter() - start_s
