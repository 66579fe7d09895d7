"""The choice between the base URLs that an ambiguous ``--url`` may have."""

import httpx
import pytest

from zerostate.cli.query import _find_base_url

ORIGIN = "https://ops.example"


@pytest.mark.parametrize("prefix", ["", "/queries"])
@pytest.mark.parametrize("may_read", [True, False])
async def test_base_url_is_the_root_of_the_stack(prefix, may_read):
    def respond(request):
        if not request.url.path.startswith(prefix):
            return httpx.Response(200, text="another application")
        if not may_read:
            return httpx.Response(403, text="Token eraser lacks the read permission.")
        return httpx.Response(
            200 if request.url.path == f"{prefix}/api/zs/about" else 404
        )

    async with httpx.AsyncClient(transport=httpx.MockTransport(respond)) as client:
        found = await _find_base_url(client, [f"{ORIGIN}/queries", ORIGIN])

    assert found == ORIGIN + prefix
