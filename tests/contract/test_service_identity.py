"""The documented pipeline distinguishes Kubernetes namespaces in every view and backend."""

import re
from pathlib import Path

from starlette.applications import Starlette

from kit.stack.incidents import Clock
from kit.stack.recording import Recording
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.api.routes import query_routes
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.selection.window import Window
from zerostate.stack.traceql.parser import condition_of
from zerostate.trace_analysis.reading.service_names import spelling_condition

_PAGE = Path(__file__).parents[2] / "docs/reference/requests.md"
_RANGE = {"start": T0_NS, "end": T0_NS + 900 * 10**9}


def _pipelines(store):
    [text] = re.findall(
        r"```yaml\n(receivers:.*?)```", _PAGE.read_text("utf-8"), re.DOTALL
    )
    return Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)


async def _view(store, path, **params):
    app = Starlette(routes=query_routes(store.reader, Clock(900)))
    async with checked_client(app) as client:
        return (await client.get(f"/api/zs/{path}", params=_RANGE | params)).json()


def _traffic(failing_s=()):
    spans = Recording()
    for at in range(0, 900, 4):
        error = "deadlock" if at in failing_s else None
        spans.query("api GET", at, error=error, resource={"k8s.namespace.name": "shop"})
        spans.query("api GET", at, 0.9, resource={"k8s.namespace.name": "blog"})
    return spans


def test_views_distinguish_kubernetes_namespaces(with_store):
    async def scenario(store):
        await _pipelines(store).write_protobuf(
            _traffic(range(400, 480)).batch().payload
        )

        services = (await _view(store, "services"))["services"]
        assert {each["service"] for each in services} == {"shop/api", "blog/api"}
        [group] = (await _view(store, "errors"))["groups"]
        assert (group["service"], group["count"]) == ("shop/api", 20)
        [query] = (await _view(store, "queries", service="shop/api"))["queries"]
        assert query["calls"] == 225
        [finding] = (await _view(store, "findings"))["findings"]
        assert finding["service"] == "blog/api"
        [incident] = (await _view(store, "incidents"))["incidents"]
        assert [each["service"] for each in incident["operations"]] == ["shop/api"]

    with_store(scenario)


def test_new_namespaces_open_no_incident(with_store):
    async def scenario(store):
        spans = _traffic()
        await store.write(spans.batch(end_s=500))
        await _pipelines(store).write_protobuf(spans.batch(first_s=500).payload)

        assert (await _view(store, "incidents"))["incidents"] == []

    with_store(scenario)


def test_condition_selects_the_spans_of_each_spelling(with_store):
    spans = Recording().serve("api GET", [1])
    for namespace in ("", "shop"):
        spans.add("api GET", 1, resource={"service.namespace": namespace})

    async def scenario(store):
        await store.write(spans.batch())
        window = await Window.load(store.reader, tuple(_RANGE.values()))
        for service, name in window.names.items():
            for condition in (window.of_service(service), spelling_condition(name)):
                query = window.spans(condition_of(condition)).query(10)
                page = await store.reader.find_spans(query)
                assert len(page.spans) == {"/api": 2, "shop/api": 1}[name]

    with_store(scenario)
