"""Three peers export through the Collector to Jaeger 2, configured as in ``deployments``."""

import json
import re
import shutil
import sys
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest
import yaml

from architecture.repository import ROOT
from interop.collector_process import CollectorProcess
from interop.collector_program import collector_program
from interop.test_collector_flow import wait_until
from kit.export.receiver import Receiver
from kit.node.task_world import TASKS
from kit.processes.held_ports import held_ports
from kit.processes.nodes import (
    RUN,
    end,
    http_get,
    poll_until_status,
    ready_line,
    running_program,
    zerostate,
)
from kit.processes.requirements import cannot_run

pytestmark = [pytest.mark.collector, pytest.mark.e2e]

PEER = """
import sys, time
real_ns, ahead_ns = time.time_ns, int(sys.argv.pop(1)) * 10**9
time.time_ns = lambda: real_ns() + ahead_ns
from zerostate.cli import entry_point
entry_point()
"""

CAPABILITIES = {"requester": [], "executor": ["wasm"], "member": ["witness"]}


def deployed(name, replacements):
    text = (ROOT / "deployments" / name).read_text()
    for old, new in replacements.items():
        assert old in text
        text = text.replace(old, new)
    return yaml.safe_load(text)


@contextmanager
def running_jaeger(settings, port, directory):
    program = shutil.which("jaeger") or cannot_run("jaeger", "Jaeger 2 is not on PATH")
    directory.mkdir()
    with ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            # Jaeger would export the traces of its queries to the default OTLP port.
            patch.setenv("OTEL_TRACES_SAMPLER", "always_off")
            jaeger = stack.enter_context(
                CollectorProcess(program, settings, port, directory)
            )
        yield jaeger


@contextmanager
def running_backend(storage, directory):
    with held_ports(9) as ports, Receiver() as logs:
        grpc, http, metrics, health, inlet, query, jaeger_health = (
            f"127.0.0.1:{port}" for port in ports[:7]
        )
        jaeger = deployed(
            "jaeger-config.yaml",
            {
                "0.0.0.0:4317": inlet,
                "0.0.0.0:16686": query,
                "127.0.0.1:13133": jaeger_health,
                "/badger/": f"{directory}/badger/",
            },
        )
        jaeger["extensions"]["jaeger_query"]["grpc"] = {"endpoint": "127.0.0.1:0"}
        if storage == "memory":
            backends = jaeger["extensions"]["jaeger_storage"]["backends"]
            backends["badger_store"] = {"memory": {"max_traces": 1000}}
        settings = deployed(
            "otel-collector-config.yaml",
            {
                "0.0.0.0:4317": grpc,
                "0.0.0.0:4318": http,
                "0.0.0.0:8889": metrics,
                "0.0.0.0:13133": health,
                "jaeger:4317": inlet,
                "loki:3100": f"127.0.0.1:{logs.port}",
            },
        )
        settings["connectors"]["span_metrics"]["metrics_flush_interval"] = "200ms"
        with (
            running_jaeger(jaeger, ports[7], directory / "jaeger") as store,
            CollectorProcess(
                collector_program(), settings, ports[8], directory
            ) as collector,
        ):
            yield SimpleNamespace(
                otlp=http,
                ui=f"http://{query}",
                metrics=f"http://{metrics}",
                collector=collector,
                jaeger=store,
            )


@contextmanager
def running_peers(backend, directory, ahead_s=0, **settings):
    """Yield the peers' processes and readiness lines. They export everything on exit."""
    with ExitStack() as stack:
        peers, bootstrap = {}, []
        for name, capabilities in CAPABILITIES.items():
            config = {
                "service_name": name,
                "data_dir": name,
                "capabilities": capabilities,
                "bootstrap": bootstrap,
                "ops_listen": "127.0.0.1:0",
                "otlp_endpoint": backend.otlp,
                # The span metrics would count a sampled span as several.
                "background_sampling_rate": 1.0,
                **settings,
            }
            (directory / f"{name}.json").write_text(json.dumps(config))
            command = sys.executable, "-c", PEER, str(ahead_s * (name == "executor"))
            process = stack.enter_context(
                running_program(*command, *RUN, f"{name}.json", "--json", cwd=directory)
            )
            ready = ready_line(process)
            poll_until_status(ready["ops"], "/readyz", 200)
            bootstrap = bootstrap or ready["addresses"]
            peers[name] = SimpleNamespace(process=process, ops=ready["ops"])
        yield peers
        for peer in peers.values():
            if peer.process.poll() is None:
                assert end(peer.process)[0] == 0


def submit(directory, module="word_count.wasm", *options, fails=False):
    """Submit a task and return its trace id."""
    code, output, errors = zerostate(
        *("task", "submit", TASKS / module, "--members", "2", *options),
        *("--node", "requester", "--json"),
        cwd=directory,
    )
    assert bool(code) == fails, errors
    return json.loads(output)["trace_id"]


def stored_spans(backend, trace_id):
    traces = http_get(backend.ui, f"/api/traces/{trace_id}")[1].json()["data"]
    return traces[0]["spans"] if traces else []


def names_in(backend, trace_id):
    return [span["operationName"] for span in stored_spans(backend, trace_id)]


def complete_trace(backend, trace_id):
    """Return a trace, having checked that it has one root, no copy and no warning."""

    def has_all_spans():
        # The Collector may count the last request of a peer after that peer has exited.
        counts = (
            backend.jaeger.counts().of("exporter_sent_spans"),
            span_counts(backend),
            backend.collector.counts().of("receiver_accepted_spans"),
        )
        return len(set(counts)) == 1

    wait_until(has_all_spans, "Jaeger and the span metrics have all spans")
    (trace,) = http_get(backend.ui, f"/api/traces/{trace_id}")[1].json()["data"]
    status, adjusted = http_get(backend.ui, f"/api/v3/traces/{trace_id}")
    assert span_counts(backend, 'span_name="execution.task"') == 1

    spans = trace["spans"]
    span_ids = {span["spanID"] for span in spans}
    assert len(span_ids) == len(spans)
    roots = [
        span["operationName"]
        for span in spans
        if not any(
            each["refType"] == "CHILD_OF" and each["spanID"] in span_ids
            for each in span["references"]
        )
    ]
    assert roots == ["task.run"]
    # Jaeger merges identical copies, but the Collector counts them.
    joins = [span for span in spans if span["operationName"] == "guild.join"]
    assert len(joins) == span_counts(backend, 'span_name="guild.join"') == 2
    # In Jaeger 2.12, only this API knows `host.name`; the other one takes every
    # asynchronous child for clock skew.
    assert status == 200
    assert "@jaeger@warnings" not in adjusted.text
    for warning in (
        text for each in (trace, *spans) for text in each["warnings"] or ()
    ):
        assert re.fullmatch(
            r"clock skew adjustment disabled; .* -?[\d.]+[mµn]s", warning
        )
    return trace


def span_counts(backend, label=""):
    """Return the total of the span metrics that have `label`."""
    text = http_get(backend.metrics, "/metrics")[1].text
    rows = re.findall(
        r"^traces_span_metrics_calls_total\{(.*?)\} (\S+)", text, re.MULTILINE
    )
    return sum(float(value) for labels, value in rows if label in labels)


@pytest.mark.parametrize("ahead_s", [0, 5])
@pytest.mark.parametrize("storage", ["memory", "badger"])
def test_jaeger_shows_each_span_of_a_task_once(storage, ahead_s, tmp_path):
    with running_backend(storage, tmp_path) as backend:
        with running_peers(backend, tmp_path, ahead_s):
            trace_id = submit(tmp_path)
        trace = complete_trace(backend, trace_id)

    spans = trace["spans"]
    assert {each["serviceName"] for each in trace["processes"].values()} == set(
        CAPABILITIES
    )
    (root,) = (span for span in spans if not span["references"])
    stages = {
        span["operationName"]: span
        for span in spans
        for reference in span["references"]
        if (reference["refType"], reference["spanID"]) == ("CHILD_OF", root["spanID"])
    }
    names = "guild.create", "guild.send_message", "execution.task", "payment.flow"
    starts = [stages[name]["startTime"] for name in names]
    assert starts == sorted(starts)
    tags = trace["processes"][stages["execution.task"]["processID"]]["tags"]
    offsets_ns = (
        tag["value"] for tag in tags if tag["key"].endswith("clock_offset_ns")
    )
    assert round(sum(offsets_ns) / 1e9) == ahead_s


def test_jaeger_shows_a_failed_unsampled_task_as_one_tree(tmp_path):
    with running_backend("memory", tmp_path) as backend:
        with running_peers(backend, tmp_path, sampling_rate=1e-9):
            trace_id = submit(tmp_path, "trap.wasm", fails=True)
        trace = complete_trace(backend, trace_id)

    services = {each["serviceName"] for each in trace["processes"].values()}
    assert services == set(CAPABILITIES)


def test_jaeger_shows_one_tree_if_the_executor_is_killed(tmp_path):
    with running_backend("memory", tmp_path) as backend:
        with running_peers(backend, tmp_path, worker_nice=0) as peers:
            limits = "--fuel", "50G", "--time", "120s", "--queue", "2"
            trace_id = submit(tmp_path, "loop.wasm", *limits, "--detach")
            wait_until(
                lambda: "execution.wasm.instantiate" in names_in(backend, trace_id),
                "the task is running",
            )
            peers["executor"].process.kill()
            wait_until(
                lambda: (
                    {"task.run", "execution.task"} <= {*names_in(backend, trace_id)}
                ),
                "the requester has completed the execution",
            )
        trace = complete_trace(backend, trace_id)

    marked = {
        span["operationName"]
        for span in trace["spans"]
        for tag in trace["processes"][span["processID"]]["tags"]
        if tag["key"] == "zerostate.reported.unfinished"
    }
    assert marked >= {"execution.task", "execution.wasm.execute"}
    assert marked.isdisjoint({"task.run", "guild.join", "execution.wasm.instantiate"})


@pytest.mark.parametrize("starts_after_the_task", [False, True])
def test_jaeger_shows_each_span_once_if_the_collector_starts_late(
    starts_after_the_task, tmp_path
):
    with running_backend("memory", tmp_path) as backend:
        backend.collector.kill()
        with running_peers(backend, tmp_path, export_delay_s=0.2) as peers:
            for peer in peers.values():
                wait_until(lambda peer=peer: has_failed_export(peer), "an export fails")
            if not starts_after_the_task:
                backend.collector.start()
            trace_id = submit(tmp_path)
            if starts_after_the_task:
                backend.collector.start()
            wait_until(
                lambda: (
                    {"task.run", "execution.task"} <= {*names_in(backend, trace_id)}
                ),
                "the peers export again",
            )
        complete_trace(backend, trace_id)


def has_failed_export(peer):
    return 'error_type="' in http_get(peer.ops, "/metrics")[1].text
