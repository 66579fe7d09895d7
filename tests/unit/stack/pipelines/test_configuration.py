import re
from pathlib import Path

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.pipelines.components import KINDS, STORE
from zerostate.stack.pipelines.configuration import Configuration, parse_configuration

USUAL = """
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


def test_a_pipeline_has_what_the_file_names() -> None:
    found = parse(USUAL)
    [pipeline] = found.pipelines
    assert [one.id for one in pipeline.receivers] == ["otlp"]
    [sampler] = pipeline.processors
    assert sampler.settings.sampling_percentage == 25
    assert [one.id for one in pipeline.exporters] == ["zerostate"]


def test_what_the_stack_does_not_run_is_told() -> None:
    assert parse(USUAL).left_out == (
        f"exporters.prometheus is not supported; there are {', '.join(KINDS['exporters'])}",
        "pipeline metrics: metrics are not kept",
        "processors.probabilistic_sampler/second has no effect: it is not listed in any pipeline",
    )


def test_an_environment_variable_goes_before_its_default() -> None:
    [pipeline] = parse(USUAL, SHARE="10").pipelines
    assert pipeline.processors[0].settings.sampling_percentage == 10


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        (
            "[batch, p",
            "[batch, missing, p",
            "line 17: missing is not among the processors",
        ),
        ("  batch:", "  transform:\n  batch:", None),
        ("[batch, p", "[k8sattributes, p", "k8sattributes is not among the processors"),
        (
            "${env:SHARE:-25}",
            "many",
            "sampling_percentage: expected a number such as 1000 or 1.5, without leading zeros, found “many”",
        ),
        ("${env:SHARE:-25}", "-1", "sampling_percentage: expected 0 or more"),
        (
            "receivers: [otlp]\n",
            "receivers: []\n",
            "none of its receivers is supported",
        ),
        ("    traces:", "    spans:", "pipeline spans: expected traces, metrics, logs"),
        ("service:", "services:", "found “services”"),
    ],
)
def test_what_is_wrong_is_named_with_its_line(old, new, problem) -> None:
    assert old in USUAL
    text = USUAL.replace(old, new, 1)
    if problem is None:
        parse(text)  # what no pipeline uses may be anything
        return
    with pytest.raises(ConfigError) as caught:
        parse(text)
    assert problem in str(caught.value)


def test_a_processor_that_is_not_supported_is_never_left_out() -> None:
    text = USUAL.replace("  batch:", "  transform:\n  batch:").replace(
        "[batch, p", "[transform, p"
    )
    with pytest.raises(ConfigError, match=r"processors\.transform is not supported"):
        parse(text)


def test_connectors_to_metrics_need_no_work_and_say_where_the_metrics_are() -> None:
    found = parse("""
        receivers: {otlp: }
        exporters: {zerostate: , prometheus: {endpoint: 127.0.0.1:8889}}
        connectors: {spanmetrics: {namespace: x}, servicegraph: }
        service:
          pipelines:
            traces: {receivers: [otlp], exporters: [zerostate, spanmetrics]}
            traces/metrics: {receivers: [otlp], exporters: [spanmetrics, servicegraph]}
            metrics: {receivers: [spanmetrics, servicegraph], exporters: [prometheus]}
    """)
    [pipeline] = found.pipelines
    assert [one.id for one in pipeline.exporters] == ["zerostate"]
    spans, graph, _ = found.left_out
    assert spans.startswith("connectors.spanmetrics: /metrics on the page's port has")
    assert graph.startswith("connectors.servicegraph: ")


@pytest.mark.parametrize("kind", ["otlp", "otlp_grpc", "otlphttp", "otlp_http"])
def test_an_exporter_that_other_collectors_have_can_stand_for_this_stack(kind) -> None:
    text = USUAL.replace(
        "  zerostate:\n", f"  {kind}/zerostate: {{endpoint: http://x:1}}\n"
    )
    found = parse(
        text.replace("exporters: [zerostate", f"exporters: [{kind}/zerostate")
    )
    assert found.pipelines[0].exporters[0].kind is STORE
    assert "sends them nowhere" in found.left_out[0]


def test_the_files_in_the_manual_can_be_used() -> None:
    manual = (Path(__file__).parents[4] / "docs" / "pipelines.md").read_text()
    files = [
        one
        for one in re.findall(r"^```yaml\n(.*?)^```", manual, re.MULTILINE | re.DOTALL)
        if "pipelines:" in one
    ]
    assert len(files) >= 2
    for one in files:
        environ = dict.fromkeys(re.findall(r"env:(\w+)", one), "x")
        assert parse_configuration(one, Path("c.yaml"), environ).left_out == ()


def test_logs_are_kept_if_a_pipeline_says_so() -> None:
    logs = "    logs: {receivers: [otlp], processors: [%s], exporters: [%s]}\n"

    assert parse(USUAL + logs % ("batch", "zerostate")).keeps_logs
    assert not parse(USUAL).keeps_logs
    # Nothing would be stored, so that it does not matter what is done before.
    assert not parse(USUAL + logs % ("transform", "prometheus")).keeps_logs
    with pytest.raises(ConfigError, match="probabilistic_sampler is for spans only"):
        parse(USUAL + logs % ("probabilistic_sampler", "zerostate"))


@pytest.mark.parametrize(
    ("old", "new", "meant"),
    [
        ("processors:", "procesors:", "processors"),
        ("  pipelines:", "  pipeline:", "pipelines"),
        ("[batch, probabilistic_sampler]", "[batch, probabilistic_samplr]", "_sampler"),
    ],
)
def test_a_misspelt_name_is_told_with_the_one_that_was_meant(old, new, meant) -> None:
    with pytest.raises(ConfigError, match=rf"did you mean \w*{meant}\?"):
        parse(USUAL.replace(old, new, 1))


def test_one_of_many_choices_is_suggested_and_nothing_else_is_told() -> None:
    policies = "{policies: [{name: slow, type: latncy}]}"
    text = USUAL.replace("  batch:\n", f"  tail_sampling: {policies}\n")
    with pytest.raises(ConfigError) as caught:
        parse(text.replace("[batch,", "[tail_sampling,"))
    [problem] = caught.value.problems
    assert problem.endswith("found “latncy”; did you mean latency?")


def test_what_would_surprise_is_told_though_the_stack_can_start() -> None:
    text = USUAL.replace("exporters: [zerostate, prometheus]", "exporters: [debug]")
    text = text.replace("  zerostate:\n", "  debug: {verbosity: '${env:HOW}basic'}\n")

    nowhere, unset = "none can be searched here", "variable HOW is not set"
    told = "\n".join(parse(text).left_out)
    assert nowhere in told
    assert unset in told
    told = "\n".join(parse(text, HOW="").left_out)
    assert unset not in told
