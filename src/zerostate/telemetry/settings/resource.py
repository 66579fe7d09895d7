"""Resource attributes that describe this process."""

import os
import socket
from collections.abc import Mapping, Sequence
from typing import Final, cast
from urllib.parse import unquote
from uuid import uuid4

from opentelemetry.util.types import AnyValue

import zerostate
from zerostate._base.repositories import short_revision
from zerostate.telemetry.settings.effective import EffectiveConfig

ResourceValue = str | int | Sequence[str]

MAX_RESOURCE_ATTRIBUTES: Final = 128
"""Maximum number of attributes read from OTEL_RESOURCE_ATTRIBUTES; the rest are ignored."""

REPOSITORY: Final[dict[str, str]] = {}
"""The ``vcs.*`` attributes that ``zerostate run`` has detected, if any."""

PACKAGE: Final[dict[str, str]] = {}
"""Defaults from the installed package that ``zerostate run`` has launched."""

_PID: Final = "process.pid"
_INSTANCE: Final = "service.instance.id"
_DETECTORS: Final = "OTEL_EXPERIMENTAL_RESOURCE_DETECTORS"


def resource_attributes(
    config: EffectiveConfig, environ: Mapping[str, str] = os.environ
) -> dict[str, ResourceValue]:
    """Return the resource attributes of this process.

    In increasing precedence: detected values, the environment, the configuration, and the
    service name and version (OpenTelemetry semantic conventions, "Resource").
    """
    attributes: dict[str, ResourceValue] = {
        **REPOSITORY,
        "host.name": socket.gethostname(),
        _PID: os.getpid(),
        _INSTANCE: _instance_id(),
    }
    if environ.get(_DETECTORS, "").strip():
        attributes.update(_detected())
    attributes.update(_from_environment(environ))
    attributes["telemetry.sdk.language"] = "python"
    attributes["telemetry.sdk.name"] = "zerostate"
    attributes["telemetry.sdk.version"] = zerostate.__version__
    attributes.update(config.resource_attributes)
    attributes["service.name"] = config.service_name
    if config.service_version is not None:
        attributes["service.version"] = config.service_version
    if REPOSITORY:
        revision = str(attributes["vcs.ref.head.revision"])
        attributes.setdefault("service.version", short_revision(revision))
    for key, value in PACKAGE.items():
        attributes.setdefault(key, value)
    return attributes


def _detected() -> Mapping[str, ResourceValue]:
    from opentelemetry.sdk.resources import (  # noqa: PLC0415  # heavy; opt-in
        Resource,
    )

    # Runs the SDK and third-party detectors that the variable names.
    return cast("Mapping[str, ResourceValue]", Resource.create().attributes)


def refresh_after_fork(attributes: Mapping[str, AnyValue]) -> Mapping[str, AnyValue]:
    """Return `attributes` with the pid and instance id updated for a forked child."""
    changed: dict[str, AnyValue] = {}
    # A string pid was set by the user and is preserved.
    if isinstance(attributes.get(_PID), int):
        changed[_PID] = os.getpid()
    if attributes.get(_INSTANCE) in _INSTANCE_IDS.values():
        changed[_INSTANCE] = _instance_id()
    return {**attributes, **changed}


_INSTANCE_IDS: Final[dict[int, str]] = {}
"""Random instance ids by pid, including those inherited from forking ancestors."""


def _instance_id() -> str:
    return _INSTANCE_IDS.setdefault(os.getpid(), str(uuid4()))


def _from_environment(environ: Mapping[str, str]) -> dict[str, str]:
    text = environ.get("OTEL_RESOURCE_ATTRIBUTES", "")
    pairs = [pair.partition("=") for pair in text.split(",")][:MAX_RESOURCE_ATTRIBUTES]
    return {
        unquote(key.strip()): unquote(value.strip())
        for key, equals, value in pairs
        if equals and key.strip()
    }
