"""Which calls of a recorded test suite count, and the lines that they are reported at."""

import json
import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.e2e

FILES = {
    "pytest.ini": "[pytest]\npythonpath = . env/site-packages\n",
    "env/site-packages/driver.py": """\
from opentelemetry import trace
def query(table):
    attributes = {"db.statement": f"SELECT name FROM {table} WHERE id = ?"}
    tracer = trace.get_tracer("driver")
    tracer.start_span("SELECT", kind=trace.SpanKind.CLIENT, attributes=attributes).end()
def repeat(table, count):
    for _ in range(count):
        query(table)
""",
    "repository.py": """\
import driver
def get(table):
    driver.query(table)
""",
    "page.jinja": "{% for _ in range(count) %}\n{{ query('jinja') }}\n{% endfor %}",
    "page.html": "{% for row in rows %}\n{{ row.name }}\n{% endfor %}",
    "shop.py": """\
import asyncio, os, threading, driver, repository
from asgiref.sync import sync_to_async
COUNT = int(os.environ["COUNT"])
def listing(table="loop"):
    for _ in range(COUNT):
        repository.get(table)
async def threaded():
    for _ in range(COUNT):
        await asyncio.to_thread(driver.query, "pool")
async def view():
    for _ in range(COUNT):
        await sync_to_async(driver.query)("asgiref")
def poll():
    thread = threading.Thread(target=listing, args=["background"])
    thread.start()
    thread.join()
""",
    "tests/factories.py": "import shop\ndef rows(): shop.listing('factory')\n",
    "tests/test_shop.py": """\
import asyncio, functools, sys, unittest, weakref
import django.template, jinja2, pytest
from asgiref.sync import async_to_sync
from opentelemetry import baggage, context
import driver, factories, repository, shop

def test_loop():
    repository.get("loop")
    shop.listing()
def test_pool():
    asyncio.run(shop.threaded())
def test_asgiref():
    async_to_sync(shop.view)()
def test_jinja():
    environment = jinja2.Environment(loader=jinja2.FileSystemLoader("."))
    environment.get_template("page.jinja").render(count=shop.COUNT, query=driver.query)
class Row:
    name = staticmethod(functools.partial(driver.query, "django"))
def test_django():
    template = django.template.Engine(dirs=["."]).get_template("page.html")
    template.render(django.template.Context({"rows": [Row()] * shop.COUNT}))

def test_own_calls():
    driver.repeat("own", shop.COUNT)
def test_more_uses():
    for _ in range(shop.COUNT):
        repository.get("use")
def test_factory():
    factories.rows()
def test_background():
    shop.poll()
class TestSetUp(unittest.TestCase):
    def setUp(self):
        shop.listing("set_up")
    def test_nothing(self):
        pass
ATTEMPTS = []
@pytest.mark.flaky(reruns=1)
def test_rerun():
    ATTEMPTS.append(1)
    assert shop.COUNT == 1 or len(ATTEMPTS) == 2

@pytest.fixture(scope="module")
def tenant():
    token = context.attach(baggage.set_baggage("tenant", "a"))
    yield
    context.detach(token)
@pytest.mark.parametrize("attempt", [1, 2])
def test_context_of_a_shared_fixture_is_kept(tenant, attempt):
    assert baggage.get_baggage("tenant") == "a"

def test_debugger_and_variables_are_unaffected():
    lines = []
    def work():
        row = Row()
        driver.query("own")
        return weakref.ref(row)
    def trace(frame, event, _):
        if frame.f_code is work.__code__:
            lines.append(event)
            return trace
    sys.settrace(trace)
    reference = work()
    sys.settrace(None)
    assert lines == ["call", "line", "line", "line", "return"]
    assert reference() is None
""",
}

WITHOUT_EXTRAS = """\
import sys
from zerostate.cli import entry_point
for name in "typer rich httpx numpy platformdirs yaml pydantic google".split():
    sys.modules[name] = None
entry_point()
"""


def test_only_the_applications_calls_count_at_the_line_of_their_loop(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    environ = {
        k: v for k, v in os.environ.items() if not k.startswith(("OTEL_", "PYTEST_"))
    }
    environ["OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"] = "*"
    environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"

    def run(*words, **variables):
        return subprocess.run(
            [sys.executable, *words],
            cwd=tmp_path,
            env=environ | variables,
            capture_output=True,
            check=False,
        )

    plugins = "-p", "zerostate.pytest_plugin", "-p", "pytest_rerunfailures"
    for count in ("1", "12"):
        output = "--zerostate-output", f"{count}.jsonl"
        result = run("-m", "pytest", *plugins, *output, COUNT=count)
        assert result.returncode == 0, result.stdout.decode()
    result = run(
        "-c", WITHOUT_EXTRAS, "diff", "1.jsonl", "12.jsonl", "--check", "--json"
    )

    assert result.returncode == 1, result.stderr
    causes = json.loads(result.stdout)["causes"]
    assert {e["subject"].split()[3]: (e["location"], e["frames"]) for e in causes} == {
        "loop": (
            "shop.py:6 in listing",
            ["repository.py:3 in get", "shop.py:6 in listing"],
        ),
        "pool": ("shop.py:9 in threaded", ["shop.py:9 in threaded"]),
        "asgiref": ("shop.py:12 in view", ["shop.py:12 in view"]),
        "jinja": ("page.jinja:2 in template", ["page.jinja:2 in template"]),
        "django": ("page.html:2 in template", ["page.html:2 in template"]),
    }
    assert {(each["title"], each["after"]) for each in causes} == {("N+1 query", 12)}
