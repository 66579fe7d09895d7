"""Collector features that need no Collector to check: YAML, errors, detection, credentials."""

import asyncio
import json
import socket
import sys
from pathlib import Path

import pytest

from kit.stack.client import AppClient
from kit.stack.processors import processed, varied_request
from zerostate.errors import ConfigError
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.pipelines.exporters.auth import Credentials
from zerostate.stack.pipelines.extensions.health_check import (
    HealthCheckSettings,
    health_check_app,
)

BASE = """
receivers: {otlp: }
service:
  extensions: [%s]
  pipelines:
    traces: {receivers: [otlp], processors: [%s], exporters: [%s]}
"""


def parse(text, processors="", exporters="debug", extensions="", **environ):
    text += BASE % (extensions, processors, exporters)
    return parse_configuration(text, Path("c.yaml"), environ)


def run(tmp_path, name, settings, count=3):
    body = varied_request("traces", count)
    return asyncio.run(processed(name, settings, "traces", body, tmp_path / "out"))


@pytest.mark.parametrize(
    "text",
    [
        "x-a: &a {verbosity: normal, sampling_initial: 1}\nexporters: {debug: {<<: *a, sampling_initial: 10}}",
        "exporters:\n  debug:\n    verbosity:\tnormal\t# tab\n\t\n    sampling_initial: 1e1",
        "---\n---\nexporters::debug::verbosity: &a normal\nexporters::debug::sampling_initial: &a 0o12",
        "exporters:\n  debug: ${env:SECTION}",
    ],
)
def test_yaml_variants_are_equivalent(text) -> None:
    file = parse(text, SECTION="{verbosity: normal, sampling_initial: 10}")
    settings = file.pipelines[0].exporters[0].settings
    assert (settings.verbosity, settings.sampling_initial) == ("normal", 10)


@pytest.mark.parametrize(
    ("processor", "problem"),
    [
        (
            "resource: &a {attributes: [*a]}",
            "alias refers to the node that contains it",
        ),
        (
            "k8sattributes: ",
            "needs a cloud provider or a cluster; run an OpenTelemetry",
        ),
        (
            "redaction: {url_sanitizer: {enabled: true}}",
            "url_sanitizer is not a supported",
        ),
        (
            "transform: {log_statements: ['flatten(log.body)']}",
            r"flatten\(\) is not supp",
        ),
        ("transform: {trace_statements: ['set(span.trace_id, 1)']}", "is read-only"),
    ],
)
def test_unsupported_configuration_is_rejected(processor, problem) -> None:
    with pytest.raises(ConfigError, match=problem):
        parse(
            f"exporters: {{debug: }}\nprocessors: {{{processor}}}",
            processor.split(":")[0],
        )


def test_profiles_pipeline_and_harmless_settings_produce_warnings() -> None:
    text = "exporters: {otlp: {endpoint: 'a:1', balancer_name: x, middlewares: []}}"
    text += (
        BASE % ("", "", "otlp") + "    profiles: {receivers: [otlp], exporters: [otlp]}"
    )
    warnings = "\n".join(parse_configuration(text, Path("c.yaml")).left_out)
    assert "pipeline profiles is skipped" in warnings
    assert "balancer_name has no effect" in warnings


@pytest.mark.parametrize(("mode", "count"), [("ignore", 6), ("propagate", 0)])
def test_failed_statement_follows_error_mode(mode, count, tmp_path) -> None:
    statements = ["set(span.name, 1)", 'keep_keys(span.attributes, ["n"])']
    spans = run(
        tmp_path, "transform", {"error_mode": mode, "trace_statements": statements}
    )
    assert [list(span["attributes"]) for span in spans] == [["n"]] * count


@pytest.mark.parametrize(("override", "zone"), [(True, "b c"), (False, "a")])
def test_resource_detection_merges_attributes(
    override, zone, tmp_path, monkeypatch
) -> None:
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", "zone=b%20c, secret=1")
    settings = {
        "detectors": ["env", "system"],
        "override": override,
        "env": {"attributes": {"excluded": ["sec*"]}},
        "system": {"hostname_sources": ["os"]},
    }
    attributes = run(tmp_path, "resourcedetection", settings)[0]["resource"][
        "attributes"
    ]
    del attributes["service.name"]
    assert {key: value["stringValue"] for key, value in attributes.items()} == {
        "zone": zone,
        "host.name": socket.gethostname(),
        "os.type": sys.platform,
    }


@pytest.mark.parametrize(("mode", "is_kept"), [("", True), ("hash_seed", False)])
def test_sampler_without_mode_keeps_spans_sampled_upstream(
    mode, is_kept, tmp_path
) -> None:
    spans = run(
        tmp_path,
        "probabilistic_sampler",
        {"sampling_percentage": 100, "mode": mode},
        30,
    )
    unforced = [span for span in spans if "sampling.priority" not in span["attributes"]]
    assert any(span["traceState"] == "ot=th:8" for span in unforced) == is_kept


@pytest.mark.parametrize(
    ("name", "settings", "header"),
    [
        ("bearertokenauth", "{token: t}", "Bearer t"),
        ("basicauth", "{client_auth: {username: u, password: p}}", "Basic dTpw"),
    ],
)
def test_exporter_takes_credentials_from_extension(name, settings, header) -> None:
    text = f"extensions: {{{name}: {settings}}}\nexporters:\n  otlp_http:\n"
    text += f"    {{endpoint: 'http://a', auth: {{authenticator: {name}}}}}"
    file = parse(text, "", "otlp_http", name)
    auth = file.pipelines[0].exporters[0].settings.auth
    assert Credentials(auth).headers() == {"Authorization": header}
    assert "credentials are sent unencrypted" in "\n".join(file.left_out)


@pytest.mark.parametrize(
    ("path", "problem", "status"),
    [("/up", "", 200), ("/up", "disk is full", 503), ("/up/x", "", 404)],
)
def test_health_check_reports_only_the_status(path, problem, status) -> None:
    app = health_check_app(HealthCheckSettings(path="/up"), lambda: problem)
    response = AppClient(app).get(path)
    assert response.status_code == status
    assert "disk" not in response.text


def test_unsupported_detectors_and_attributes_are_skipped_with_warnings(
    tmp_path,
) -> None:
    settings = {
        "detectors": ["ec2", "sytem"],
        "system": {"resource_attributes": {"host.mac": {"enabled": True}}},
    }
    text = json.dumps({"resourcedetection": settings})
    file = parse(f"exporters: {{debug: }}\nprocessors: {text}", "resourcedetection")
    warnings = "\n".join(file.left_out)

    for name in ("detectors.ec2", "detectors.sytem", "resource_attributes.host.mac"):
        assert f"{name} has no effect" in warnings
    for span in run(tmp_path, "resourcedetection", settings):
        assert "os.type" not in str(span)


def test_tls_settings_of_unencrypted_grpc_exporter_produce_a_warning() -> None:
    tls = "{insecure: true, insecure_skip_verify: true}"
    text = f"exporters: {{otlp: {{endpoint: 'a:1', tls: {tls}}}}}" + BASE % (
        "",
        "",
        "otlp",
    )

    warnings = parse_configuration(text, Path("c.yaml")).left_out

    assert (
        "exporters.otlp.tls has no effect: the connection is not encrypted" in warnings
    )


def test_all_errors_of_a_file_are_reported_together() -> None:
    text = """
    recievers: {}
    receivers: {otlp: , kafka: }
    processors:
      k8sattributes:
      transform: {trace_statements: ['one(', 'two(span.name)', 'three(span.name)']}
      filter: {trace_conditions: ['four ==', 'five ==']}
      attributes: {actions: [{key: a, action: six}, {key: b, action: seven}]}
    exporters:
      datadog:
      otlphttp: {endpoint: 'http://a', sending_queue: {storage: file_storage/x}}
    service:
      pipelines:
        traces/a: {receivers: [kafka], procesors: [], exporters: [datadog]}
        traces/b: {receivers: otlp, exporters: [otlphttp]}
        traces/c:
          receivers: [otlp]
          processors: [k8sattributes, transform, filter, attributes]
          exporters: [otlphttp, missing]
    """
    expected = [
        *("recievers", "procesors", "supported (kafka)", "supported (datadog)"),
        *("expected a list", "processors.k8sattributes is not supported"),
        *("one(", "two(", "three(", "four ==", "five ==", "six", "seven"),
        *("missing is not defined", "file_storage/x is not listed"),
    ]

    with pytest.raises(ConfigError) as caught:
        parse_configuration(text, Path("c.yaml"))

    for part, problem in zip(expected, caught.value.problems, strict=True):
        assert part in problem
