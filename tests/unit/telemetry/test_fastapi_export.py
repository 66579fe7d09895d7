"""The hook that precedes FastAPI's automatic configuration."""

from types import ModuleType

import pytest

from zerostate.telemetry.log_export import fastapi_export


@pytest.mark.parametrize(
    ("is_enabled", "expected"), [(True, ["ours", "theirs"]), (False, ["theirs"])]
)
def test_provider_is_installed_only_for_auto_configure(
    monkeypatch, is_enabled, expected
):
    calls = []
    runtime = ModuleType("runtime")
    runtime._configure_from_environment = lambda config: calls.append("theirs")
    monkeypatch.setattr(fastapi_export, "_callback", lambda: calls.append("ours"))
    fastapi_export._patch(runtime)
    runtime._configure_from_environment({"auto_configure": is_enabled})
    assert calls == expected
