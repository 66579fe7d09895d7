"""Tests of the notice about a service that is in several Kubernetes namespaces."""

import asyncio

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording


@pytest.mark.parametrize(
    "key", ["team", "service.namespace", "deployment.environment.name"]
)
def test_notice_names_the_namespaces_unless_the_services_are_distinct(key):
    spans = Recording().serve("web GET /", range(300))
    for name in ("shop", "ads"):
        spans.serve(
            "api GET /", range(300), resource={"k8s.namespace.name": name, key: name}
        )

    async def run():
        async with watched(spans.batch()) as stack:
            notice = (await stack.body(300))["notice"]
            assert ("api combine the Kubernetes namespaces ads and shop" in notice) == (
                key == "team"
            )
            assert not (await stack.body(300, service="web"))["notice"]
            assert "Kubernetes" not in (await stack.body(4_000))["notice"]

    asyncio.run(run())
