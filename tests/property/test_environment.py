"""Tracing starts with arbitrary environment variable values."""

import os
import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import zerostate.telemetry
from zerostate.telemetry import TelemetryConfig, TelemetryHandle
from zerostate.telemetry.settings.effective import resolve

SOURCES = Path(zerostate.telemetry.__file__).parent.rglob("*.py")
VARIABLES = sorted(
    {
        name
        for path in SOURCES
        for name in re.findall(r'"(OTEL_[A-Z_]+)"', path.read_text())
    }
)
VARIABLES += ["ALL_PROXY", "HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY"]
WORDS = ("grpc", "http/json", "otlp", "console", "none", "zstd", "gzip", "true", "0")
WORDS += ("traceidratio", "-1", "1e400", "99999999999", "https://localhost", "dns:")
WORDS += ("unix:", "[::1", "localhost:4317", "a@b", "a=b", "x-bin=1", "0.5", "/", " ")
TEXTS = st.one_of(
    st.sampled_from(WORDS),
    st.lists(st.sampled_from(WORDS), max_size=3).map(",".join),
    st.binary(max_size=12).map(lambda data: os.fsdecode(data.replace(b"\0", b""))),
)


def test_variable_names_are_discovered() -> None:
    assert {"OTEL_SERVICE_NAME", "OTEL_BSP_SCHEDULE_DELAY"} <= set(VARIABLES)


@settings(max_examples=300, deadline=None)
@given(environ=st.dictionaries(st.sampled_from(VARIABLES), TEXTS, max_size=8))
def test_arbitrary_variables_never_prevent_startup(environ: dict[str, str]) -> None:
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environ.items():
            patch.setenv(name, value)
        config = resolve(TelemetryConfig())
        handle = TelemetryHandle(config)

    assert handle.is_enabled is config.enabled
    assert handle.shutdown(0)
    assert all("\n" not in str(problem) for problem in config.ignored)
