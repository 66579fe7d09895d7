"""Programs under ``zerostate run`` that also apply an instrumentation themselves."""

import re

import pytest

from e2e.test_run_transparency import run
from kit.systems import needs_module

pytestmark = pytest.mark.e2e

APPLICATION = """
import asyncio
import starlette.applications
from starlette.middleware.cors import CORSMiddleware
from starlette.responses import Response
from opentelemetry.instrumentation.starlette import StarletteInstrumentor

app = starlette.applications.Starlette()
StarletteInstrumentor().{call}
app.add_middleware(CORSMiddleware, allow_origins=["*"])
app.add_route("/items/{{item}}", lambda _: Response())

async def receive(): return {{"type": "http.request"}}
async def send(message): print(*dict(message.get("headers", ())))
headers = [(b"origin", b"http://shop")]
scope = {{"type": "http", "method": "GET", "path": "/items/7", "headers": headers}}
asyncio.run(app(scope, receive, send))
"""


@needs_module("starlette")
@pytest.mark.parametrize("call", ["instrument_app(app)", "instrument()"])
def test_application_accepts_middleware_and_has_one_span_per_request(call, tmp_path):
    done = run(tmp_path, {"job.py": APPLICATION.format(call=call)})

    assert "access-control-allow-origin" in done.stdout, done.stderr
    assert len(re.findall(r"GET /items/{item} +\d", done.stderr)) == 1, done.stderr
