import re
from pathlib import Path

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.pipelines.components import KINDS, STORE
from zerostate.stack.pipelines.config.configuration import (
    Configuration,
    parse_configuration,
)
from zerostate.stack.pipelines.unsupported import USE_A_COLLECTOR

TYPICAL = """
receivers:
  otlp:
processors:
  batch:
  probabilistic_sampler:
    sampling_percentage: ${env:SHARE:-25}
  probabilistic_sampler/second: {sampling_percentage: 50}
exporters:
  zerostate:
  prometheus: {endpoint: 127.0.0.1:8889}
service:
  extensions: []
  pipelines:
    traces:
      receivers: [otlp]
      processors: [batch, probabilistic_sampler]
      exporters: [zerostate, prometheus]
    metrics: {receivers: [otlp], exporters: [prometheus]}
"""


def parse(text: str, **environ: str) -> Configuration:
    return parse_configuration(text, Path("c.yaml"), environ)


def test_pipeline_contains_listed_components() -> None:
    configuration = parse(TYPICAL)
    [pipeline] = configuration.pipelines
    assert [component.id for component in pipeline.receivers] == ["otlp"]
    [sampler] = pipeline.processors
    assert sampler.settings.sampling_percentage == 25
    assert [component.id for component in pipeline.exporters] == ["zerostate"]


def test_unsupported_and_unused_components_produce_warnings() -> None:
    assert parse(TYPICAL).left_out == (
        (
            f"exporters.prometheus is not supported; supported: {', '.join(KINDS['exporters'])}"
            f"; to use it, {USE_A_COLLECTOR}"
        ),
        "pipeline metrics is disabled: none of its exporters is supported",
        "processors.probabilistic_sampler/second has no effect: it is not listed in any pipeline",
        (
            "receivers.otlp drops logs and metrics: no pipeline receives them; to store "
            "them, add a logs and a metrics pipeline with this receiver and the "
            "zerostate exporter"
        ),
    )


@pytest.mark.parametrize(
    ("receivers", "expected"),
    [
        ({"traces": "otlp"}, ["otlp drops logs and metrics"]),
        ({"traces": "otlp", "logs": "otlp"}, ["otlp drops metrics"]),
        ({"traces": "otlp", "metrics/a": "otlp"}, ["otlp drops logs"]),
        ({"traces": "otlp", "logs": "otlp", "metrics": "otlp"}, []),
        (
            {"traces": "otlp, otlp/2", "logs": "otlp", "metrics": "otlp, otlp/2"},
            ["otlp/2 drops logs"],
        ),
        ({"traces": "otlp", "logs": "otlp, otlp/2", "metrics": "otlp"}, []),
        ({"logs": "otlp"}, ["otlp drops metrics"]),
        ({"traces": "zipkin"}, []),
    ],
)
def test_receiver_that_drops_logs_or_metrics_is_reported(receivers, expected) -> None:
    text = "receivers: {otlp: , otlp/2: , zipkin: }\nexporters: {debug: }\n"
    text += "service:\n  pipelines:\n"
    for pipeline, names in receivers.items():
        text += f"    {pipeline}: {{receivers: [{names}], exporters: [debug]}}\n"

    warnings = "\n".join(parse(text).left_out)

    assert re.findall(r"receivers\.(\S+ drops [^:]+):", warnings) == expected


def test_environment_variable_overrides_default() -> None:
    [pipeline] = parse(TYPICAL, SHARE="10").pipelines
    assert pipeline.processors[0].settings.sampling_percentage == 10


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        (
            "[batch, p",
            "[batch, missing, p",
            "line 17: missing is not defined in processors",
        ),
        ("  batch:", "  groupbytrace:\n  batch:", None),
        (
            "[batch, p",
            "[k8sattributes, p",
            "k8sattributes is not defined in processors",
        ),
        (
            "${env:SHARE:-25}",
            "many",
            "sampling_percentage: expected a number such as 1000 or 1.5, without leading zeros, found “many”",
        ),
        ("${env:SHARE:-25}", "-1", "sampling_percentage: must be non-negative, got -1"),
        (
            "receivers: [otlp]\n",
            "receivers: []\n",
            "none of its receivers is supported",
        ),
        ("    traces:", "    spans:", "pipeline spans: expected traces, metrics, logs"),
        ("service:", "services:", "found “services”"),
    ],
)
def test_configuration_error_reports_cause_and_line(old, new, problem) -> None:
    assert old in TYPICAL
    text = TYPICAL.replace(old, new, 1)
    if problem is None:
        parse(text)  # unused components are not validated
        return
    with pytest.raises(ConfigError) as caught:
        parse(text)
    assert problem in str(caught.value)


def test_unsupported_processor_is_an_error() -> None:
    text = TYPICAL.replace("  batch:", "  groupbytrace:\n  batch:").replace(
        "[batch, p", "[groupbytrace, p"
    )
    with pytest.raises(ConfigError, match=r"processors\.groupbytrace is not supported"):
        parse(text)


def test_metrics_connectors_are_skipped_with_pointer_to_metrics() -> None:
    configuration = parse("""
        receivers: {otlp: }
        exporters: {zerostate: , prometheus: {endpoint: 127.0.0.1:8889}}
        connectors: {spanmetrics: {namespace: x}, servicegraph: }
        service:
          pipelines:
            traces: {receivers: [otlp], exporters: [zerostate, spanmetrics]}
            traces/metrics: {receivers: [otlp], exporters: [spanmetrics, servicegraph]}
            metrics: {receivers: [spanmetrics, servicegraph], exporters: [prometheus]}
    """)
    [pipeline] = configuration.pipelines
    assert [component.id for component in pipeline.exporters] == ["zerostate"]
    spans, graph, *_ = configuration.left_out
    assert spans.startswith("connectors.spanmetrics: ")
    assert "/metrics on the UI port" in spans
    assert graph.startswith("connectors.servicegraph: ")


@pytest.mark.parametrize("kind", ["otlp", "otlp_grpc", "otlphttp", "otlp_http"])
def test_otlp_exporter_named_zerostate_stores_locally(kind) -> None:
    text = TYPICAL.replace(
        "  zerostate:\n", f"  {kind}/zerostate: {{endpoint: http://x:1}}\n"
    )
    configuration = parse(
        text.replace("exporters: [zerostate", f"exporters: [{kind}/zerostate")
    )
    assert configuration.pipelines[0].exporters[0].kind is STORE
    assert "instead of sending them" in configuration.left_out[0]


REST_OF_FILE = """
receivers:
  otlp:
exporters:
  zerostate:
service:
  pipelines:
    traces: {{receivers: [otlp], processors: [{traces}], exporters: [zerostate]}}
    logs: {{receivers: [otlp], processors: [{others}], exporters: [zerostate]}}
    metrics: {{receivers: [otlp], processors: [{others}], exporters: [zerostate]}}
"""


def test_documented_configurations_parse_without_warnings() -> None:
    docs = Path(__file__).parents[4] / "docs"
    pages = ("instrument/sampling.md", "operate/pipelines.md")
    manual = "".join((docs / page).read_text() for page in pages)
    examples = re.findall(r"^```yaml\n(.*?)^```", manual, re.MULTILINE | re.DOTALL)
    files = [text for text in examples if "pipelines:" in text]
    # These examples show only their processor. Tail sampling supports only traces.
    for name, others in (("redaction", "redaction"), ("tail_sampling", "")):
        [text] = [
            text for text in examples if text.startswith(f"processors:\n  {name}")
        ]
        files.append(text + REST_OF_FILE.format(traces=name, others=others))
    assert len(files) >= 2
    for text in files:
        environ = dict.fromkeys(re.findall(r"env:(\w+)", text), "x")
        assert parse_configuration(text, Path("c.yaml"), environ).left_out == ()


def test_logs_are_stored_only_with_logs_pipeline() -> None:
    logs = "    logs: {receivers: [otlp], processors: [%s], exporters: [%s]}\n"

    assert parse(TYPICAL + logs % ("batch", "zerostate")).keeps_logs
    assert not parse(TYPICAL).keeps_logs
    # The pipeline is disabled, so its processors are not validated.
    assert not parse(TYPICAL + logs % ("undefined", "prometheus")).keeps_logs
    sampler = "  tail_sampling: {policies: [{name: a, type: always_sample}]}\n  batch:"
    text = TYPICAL.replace("  batch:", sampler) + logs % ("tail_sampling", "zerostate")
    with pytest.raises(ConfigError, match="tail_sampling supports only traces"):
        parse(text)


@pytest.mark.parametrize(
    ("old", "new", "suggestion"),
    [
        ("processors:", "procesors:", "processors"),
        ("  pipelines:", "  pipeline:", "pipelines"),
        ("[batch, probabilistic_sampler]", "[batch, probabilistic_samplr]", "_sampler"),
    ],
)
def test_misspelt_name_gets_suggestion(old, new, suggestion) -> None:
    with pytest.raises(ConfigError, match=rf"did you mean \w*{suggestion}\?"):
        parse(TYPICAL.replace(old, new, 1))


def test_misspelt_choice_yields_single_error_with_suggestion() -> None:
    policies = "{policies: [{name: slow, type: latncy}]}"
    text = TYPICAL.replace("  batch:\n", f"  tail_sampling: {policies}\n")
    with pytest.raises(ConfigError) as caught:
        parse(text.replace("[batch,", "[tail_sampling,"))
    [problem] = caught.value.problems
    assert problem.endswith("found “latncy”; did you mean latency?")


def test_unset_variable_and_missing_store_exporter_produce_warnings() -> None:
    text = TYPICAL.replace("exporters: [zerostate, prometheus]", "exporters: [debug]")
    text = text.replace("  zerostate:\n", "  debug: {verbosity: '${env:HOW}basic'}\n")

    unsearchable, unset = "will not be searchable", "variable HOW is not set"
    warnings = "\n".join(parse(text).left_out)
    assert unsearchable in warnings
    assert unset in warnings
    warnings = "\n".join(parse(text, HOW="").left_out)
    assert unset not in warnings
