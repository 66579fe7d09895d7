"""What a stack tells about itself: where it is reached, how it is set, what it takes."""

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

from zerostate.stack.api.responses import answer
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.config.settings import PORT_OPTIONS, StackConfig, StackUrls

_NO_LIMIT: Final = StoreBounds().max_spans


def about_route(
    config: StackConfig, urls: StackUrls, problem: Callable[[], str]
) -> Route:
    """Return ``GET /api/zs/about``. It has no secrets: no token, and no password.

    Args:
        config: How the stack is run.
        urls: Where it is reached.
        problem: Why spans cannot be stored, or nothing when they can.
    """
    started_ns = time.time_ns()

    async def about(_request: Request) -> Response:
        directory = None if config.store else config.data_dir
        return answer(
            {
                "version": version("zerostate"),
                "startedNs": started_ns,
                "problem": problem() or None,
                "otlpHttp": urls.otlp_http,
                "otlpGrpc": urls.otlp_grpc,
                "sendingNeedsToken": any(
                    one.protection in {"token", "bearertokenauth"}
                    for one in urls.ports
                    if one.option != PORT_OPTIONS["ui_port"]
                ),
                "ports": [
                    {
                        "purpose": one.purpose,
                        "number": one.number,
                        "exposed": one.is_exposed,
                        "encrypted": one.tls is not None,
                        "protection": one.protection,
                    }
                    for one in urls.ports
                ],
                "disk": directory and await asyncio.to_thread(_disk, directory),
                "settings": _settings(config),
            }
        )

    return Route("/api/zs/about", about, methods=["GET"])


def _settings(config: StackConfig) -> dict[str, object]:
    bounds = config.bounds
    return {
        "dataDirectory": None if config.store else str(config.data_dir.absolute()),
        "store": str(config.store) if config.store else None,
        "keepSeconds": bounds.keep_s,
        # A server has bounds of its own.
        "maxBytes": None if config.store else bounds.max_bytes,
        "maxLogBytes": None if config.store else bounds.max_log_bytes,
        "maxSpans": None
        if config.store or bounds.max_spans == _NO_LIMIT
        else bounds.max_spans,
        "host": config.host,
        "corsOrigins": list(config.cors_origins),
        "alerts": str(config.alerts.absolute()) if config.alerts else None,
        "pipelines": str(config.pipelines.absolute()) if config.pipelines else None,
    }


def _disk(directory: Path) -> dict[str, int] | None:
    """Return what the files take, and what is free; None if the disk cannot be asked."""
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
        # A segment that has expired since.
        return 0
