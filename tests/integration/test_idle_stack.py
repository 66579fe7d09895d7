"""An idle stack does not load the libraries that only queries of stored data need."""

import json
import subprocess
import sys

import httpx

from kit.processes.stack import FREE_PORTS
from kit.stack.spans import batch, of_service, span

RULES = """
groups: [{name: g, rules: [{alert: Errors, expr: "{ status = error } | rate() > 5"}]}]
"""
NOT_IDLE = {"duckdb", "pandas", "pyarrow.acero", "pyarrow.dataset", "pyarrow._s3fs"}
NOT_IDLE |= {"clickhouse_connect", "coincurve", "cryptography", "httpx", "pydantic"}

PROGRAM = """
import sys, threading
from zerostate.stack.__main__ import main

class Importers(dict):
    def find_spec(self, name, *_):
        self[name] = threading.current_thread().name

def report():
    for _ in sys.stdin:
        loaded = {name: importers.get(name) for name in list(sys.modules)}
        print(__import__("json").dumps(loaded), flush=True)

sys.meta_path.insert(0, importers := Importers())
threading.Thread(target=report, daemon=True).start()
main(sys.argv[1:])
"""


def test_duckdb_is_loaded_by_the_first_query_of_spans_in_its_thread(tmp_path):
    (rules := tmp_path / "rules.yaml").write_text(RULES)
    options = ("--data", tmp_path / "data", "--alerts", rules, "--ready-json")
    command = [sys.executable, "-c", PROGRAM, *options, *FREE_PORTS]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, **pipes) as stack, httpx.Client(timeout=60) as http:

        def importing_threads():
            print(file=stack.stdin, flush=True)
            return json.loads(stack.stdout.readline())

        def get(path):
            return http.get(urls["ui"] + path).raise_for_status().text

        try:
            urls = json.loads(stack.stdout.readline())
            while '"lastEvaluation":null' in get("/api/zs/alerts"):
                pass
            for path in ("/", "/api/services", "/metrics", "/healthz"):
                get(path)
            idle = importing_threads()
            http.post(
                urls["otlp_http"] + "/v1/traces",
                content=batch(of_service("shop", span(1, 1, error=True))).payload,
                headers={"Content-Type": "application/x-protobuf"},
            ).raise_for_status()
            found = get(
                '/api/zs/spans?start=1&end=4000000000&query.traceql={name=~".*"}'
            )
            busy = importing_threads()
        finally:
            stack.kill()

    assert not NOT_IDLE & idle.keys()
    assert len(json.loads(found)["result"]["resourceSpans"]) == 1
    assert busy["duckdb"].startswith("zerostate-query")
