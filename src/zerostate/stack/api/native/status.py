"""Status endpoint: version, listeners, settings and disk usage."""

import asyncio
import shutil
import time
from collections.abc import Callable
from importlib.metadata import version
from pathlib import Path
from typing import Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from zerostate.stack.api.native.schemas import About, DiskUsage, Settings
from zerostate.stack.api.responses import json_response
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config.settings import PORT_OPTIONS, StackConfig, StackUrls

_NO_LIMIT: Final = StoreBounds().max_spans


def status_route(
    config: StackConfig, urls: StackUrls, problem: Callable[[], str]
) -> Route:
    """Return the route ``GET /api/zs/about``, whose response contains no secrets.

    `problem` returns the reason why spans cannot be stored, or an empty string.
    """
    started_ns = time.time_ns()

    async def about(_request: Request) -> Response:
        directory = None if config.store else config.data_dir
        body: About = {
            "version": version("zerostate"),
            "startedNs": started_ns,
            "problem": problem() or None,
            "otlpHttp": urls.otlp_http,
            "otlpGrpc": urls.otlp_grpc,
            "sendingNeedsToken": any(
                port.protection in {"token", "bearertokenauth", "basicauth"}
                for port in urls.ports
                if port.option != PORT_OPTIONS["ui_port"]
            ),
            "ports": [
                {
                    "purpose": port.purpose,
                    "number": port.number,
                    "exposed": port.is_exposed,
                    "encrypted": port.tls is not None,
                    "protection": port.protection,
                }
                for port in urls.ports
            ],
            "disk": await asyncio.to_thread(_disk, directory) if directory else None,
            "settings": _settings(config),
        }
        return json_response(body)

    return Route("/api/zs/about", about, methods=["GET"])


def _settings(config: StackConfig) -> Settings:
    bounds = config.bounds
    return {
        "dataDirectory": None if config.store else str(config.data_dir.absolute()),
        "store": str(config.store) if config.store else None,
        "keepSeconds": bounds.keep_s,
        "keepIncidentsSeconds": max(bounds.keep_s, bounds.keep_incidents_s or 0),
        # An external store enforces its own limits.
        "maxBytes": None if config.store else bounds.max_bytes,
        "maxMetricBytes": None if config.store else bounds.max_metric_bytes,
        "maxLogBytes": None if config.store else bounds.max_log_bytes,
        "maxSpans": None
        if config.store or bounds.max_spans == _NO_LIMIT
        else bounds.max_spans,
        "host": config.host,
        "corsOrigins": list(config.cors_origins),
        "alerts": str(config.alerts.absolute()) if config.alerts else None,
        "pipelines": str(config.pipelines.absolute()) if config.pipelines else None,
    }


def _disk(directory: Path) -> DiskUsage | None:
    """Return used, free and total bytes, or None if disk usage is unavailable."""
    try:
        usage = shutil.disk_usage(directory)
    except OSError:
        return None
    return {
        "usedBytes": sum(map(_size_bytes, directory.iterdir())),
        "freeBytes": usage.free,
        "totalBytes": usage.total,
    }


def _size_bytes(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:
        # The segment expired after the directory was listed.
        return 0
