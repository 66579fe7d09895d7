"""Every setting is applied, rejected or named in a warning."""

import ast
import inspect
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import get_args, get_type_hints

import pytest

import zerostate.stack
from zerostate.errors import ConfigError
from zerostate.stack.pipelines.components import KINDS
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.pipelines.extensions.bearer_token import (
    BearerTokenAuthenticator,
    BearerTokenSettings,
)
from zerostate.stack.pipelines.settings import ineffective_settings

STACK = Path(zerostate.stack.__file__).parent
VALIDATION = {"__post_init__", "ineffective", "check_signal"}
ALWAYS = "{name: a, type: always_sample}"


def settings_classes(hint):
    if is_dataclass(hint):
        yield hint
    nested = get_type_hints(hint).values() if is_dataclass(hint) else get_args(hint)
    for inner in nested:
        yield from settings_classes(inner)


def attributes_read(node):
    """Yield the attribute names that code reads, other than to validate them."""
    if isinstance(node, ast.FunctionDef) and node.name in VALIDATION:
        return
    if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Load):
        yield node.attr
    match node:
        case ast.Call(ast.Name("getattr"), [_, ast.Constant(name), *_]):
            yield name
    for child in ast.iter_child_nodes(node):
        yield from attributes_read(child)


def test_every_parsed_setting_is_read_or_declared_ineffective() -> None:
    paths = [*(STACK / "pipelines").rglob("*.py"), *(STACK / "app").glob("*.py")]
    paths.append(STACK / "api/jaeger/remote_sampling.py")
    read = {path: set(attributes_read(ast.parse(path.read_text()))) for path in paths}
    classes = {
        cls
        for section in KINDS.values()
        for kind in section.values()
        for cls in settings_classes(kind.settings)
    }
    unused = set()
    for cls in classes:
        home = Path(inspect.getfile(cls)).parent
        # Processors and exporters apply their own settings; other components are wired up.
        is_local = home.name not in {"receivers", "extensions"}
        names = set().union(
            *(
                names
                for path, names in read.items()
                if path.parent == home or not is_local
            )
        )
        for field in fields(cls):
            choices = get_args(get_type_hints(cls)[field.name])
            is_constant = choices == (field.default,)
            # A policy's section is looked up by its type.
            is_section = field.name in get_args(get_type_hints(cls).get("type"))
            is_declared = field.name in ineffective_settings(cls)
            if not (field.name in names or is_constant or is_section or is_declared):
                unused.add(f"{cls.__name__}.{field.name}")
    assert len(classes) > 40
    assert unused == set()


def parse(
    processors="", exporters="", extensions="", service="", *, logs=False, **environ
):
    def names(section: str) -> str:
        return ", ".join(line.partition(":")[0] for line in section.splitlines())

    def block(section: str) -> str:
        return "".join(f"\n  {line}" for line in section.splitlines())

    text = f"""
receivers: {{otlp: }}
processors: {block(processors)}
exporters: {block(exporters)}
  zerostate:
extensions: {block(extensions)}
service:
  {service}
  extensions: [{names(extensions)}]
  pipelines:
    {"logs: {receivers: [otlp], exporters: [zerostate]}" if logs else ""}
    traces:
      receivers: [otlp]
      processors: [{names(processors)}]
      exporters: [zerostate, {names(exporters)}]
"""
    return parse_configuration(text, Path("c.yaml"), environ)


@pytest.mark.parametrize(
    ("file", "warning"),
    [
        ({"processors": "batch: {timeout: 1s}"}, "batch: its settings have no effect"),
        (
            {"processors": "queue_batch: {queue_size: 5}"},
            "queue_batch: its settings have no effect",
        ),
        ({"processors": "filter: {metrics: {metric: [a]}}"}, "metrics has no effect"),
        ({"processors": "redaction:", "logs": True}, "logs reach zerostate unredacted"),
        (
            {"processors": "redaction: {allow_all_keys: true, allowed_keys: [a]}"},
            "allowed_keys has no effect",
        ),
        (
            {
                "processors": "tail_sampling: {policies: [{name: a, type: always_sample, latency: {}}]}"
            },
            "latency has no effect: the policy's type is always_sample",
        ),
        (
            {
                "processors": f"tail_sampling: {{policies: [{ALWAYS}]}}\nattributes: {{actions: [{{key: a, action: hash}}]}}"
            },
            "writes spans to disk before attributes",
        ),
        (
            {"exporters": "otlp: {endpoint: 'a:1', timeout: 1.000ms}"},
            "1.000 is read as 1;",
        ),
        (
            {
                "exporters": "otlp: {endpoint: 'a:1', sending_queue: {enabled: false, queue_size: 5}}"
            },
            "queue_size has no effect",
        ),
        (
            {"extensions": "bearertokenauth: {token: t}"},
            "no receiver or exporter references it",
        ),
        ({"extensions": "file_storage: {fsync: false}"}, "fsync has no effect"),
        ({"service": "telemetry: {logs: {}}"}, "service.telemetry has no effect"),
        ({"service": "extentions: [a]"}, "service.extentions has no effect"),
    ],
)
def test_setting_without_effect_is_named_in_a_warning(file, warning) -> None:
    logged, dropped = parse(**file).left_out
    assert dropped.startswith("receivers.otlp drops")
    assert warning in logged


@pytest.mark.parametrize(
    ("file", "problem"),
    [
        (
            {"processors": f"tail_sampling: {{policies: [{ALWAYS}]}}\nredaction:"},
            "list redaction first",
        ),
        ({"processors": "redaction: {allowed_values: ['${UNSET}']}"}, "empty pattern"),
        ({"processors": "redaction: {blocked_values: ['(?=a)']}"}, "not a valid RE2"),
        ({"processors": "redaction: {hash_function: md5, hmac_key: k}"}, "uses no key"),
        (
            {
                "processors": "attributes: {actions: [{key: a, value: b, action: delete}]}"
            },
            "value does not apply to delete",
        ),
        (
            {
                "processors": "attributes: {actions: [{key: a, value: 010, action: insert}]}"
            },
            "leading zeros",
        ),
        (
            {"exporters": "otlp: {endpoint: 'a:1', tls: {min_version: '1.3'}}"},
            "cannot be enforced",
        ),
        (
            {"exporters": "otlp_http: {endpoint: 'http://a', tls: {ca_file: c}}"},
            "not encrypted",
        ),
        ({"exporters": "file: {path: p, rotation: {max_days: -1}}"}, "0 or more"),
        ({"exporters": "debug: {sampling_initial: 1,000}"}, "a comma inside"),
        ({"exporters": "file: {path: '${vault:a}'}"}, "is not supported"),
        ({"exporters": "file: {path: '${env:1A}'}"}, "is not supported"),
        ({"exporters": "file: {path: '${A}'}", "A": "${env:A}"}, "refers to itself"),
        ({"exporters": "otlp_http: {endpoint: '${A}'}"}, "variable A is not set"),
        (
            {
                "exporters": "otlp: {endpoint: 'a:1', tls: {cipher_suites: [TLS_AES_128_GCM_SHA256]}}"
            },
            "cannot be enforced",
        ),
        (
            {
                "exporters": "otlp_http: {endpoint: 'https://a', tls: {cipher_suites: [RC4]}}"
            },
            "RC4 is not supported",
        ),
        (
            {"exporters": "file: {path: '${file:missing}'}"},
            "line 5.*missing: cannot be read",
        ),
    ],
)
def test_setting_that_cannot_be_applied_is_rejected(file, problem) -> None:
    with pytest.raises(ConfigError, match=problem):
        parse(**file)


@pytest.mark.parametrize("number", ["1,000", "1 000", "010", "nan", "inf", "1__0"])
@pytest.mark.parametrize(
    "component",
    [
        {"processors": "probabilistic_sampler: {sampling_percentage: '%s'}"},
        {"exporters": "debug: {sampling_initial: '%s'}"},
    ],
)
def test_ambiguous_number_is_rejected(component, number) -> None:
    with pytest.raises(ConfigError, match=f"found “{number}”"):
        parse(**{section: text % number for section, text in component.items()})


def test_file_reference_is_replaced_without_the_final_newline(tmp_path) -> None:
    (tmp_path / "token").write_bytes(b"\xef\xbb\xbfs3$$cret\r\n")
    file = parse(extensions=f"bearertokenauth: {{token: '${{file:{tmp_path}/token}}'}}")
    assert file.extensions[0].settings.token == "s3$$cret"


def test_error_does_not_show_the_contents_of_a_referenced_file(tmp_path) -> None:
    (tmp_path / "n").write_text("s3cret")
    with pytest.raises(ConfigError, match="expected an integer") as error:
        parse(exporters=f"debug: {{sampling_initial: '${{file:{tmp_path}/n}}'}}")
    assert "s3cret" not in str(error.value)


class SteppingClock:
    now_ns = 0

    def monotonic_ns(self) -> int:
        self.now_ns += 10**12
        return self.now_ns


def test_comment_in_a_token_file_is_not_a_token(tmp_path) -> None:
    path = tmp_path / "tokens"
    path.write_text("# shop\n  // old\n#revoked\nvalid # note\n")
    gate = BearerTokenAuthenticator(
        BearerTokenSettings(filename=str(path)), SteppingClock()
    )

    def accepted() -> list[str]:
        words = ["#", "//", "#revoked", "revoked", "valid", "note"]
        return [
            word for word in words if not gate.deny({"authorization": f"Bearer {word}"})
        ]

    assert accepted() == ["valid"]
    path.write_text("# valid\n")
    assert accepted() == []


@pytest.mark.parametrize("exporter", ["otlp_http", "otlp_grpc"])
def test_exporter_auth_requires_an_enabled_extension(exporter) -> None:
    settings = (
        "{endpoint: 'http://127.0.0.1:1', auth: {authenticator: bearertokenauth}}"
    )
    with pytest.raises(
        ConfigError, match=r"not an authenticator in service\.extensions"
    ):
        parse(exporters=f"{exporter}: {settings}")
