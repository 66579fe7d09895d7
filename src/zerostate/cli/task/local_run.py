"""``zerostate task try``: run a module in the sandbox without a node or network."""

import hashlib
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zerostate._base.failures import failure_of
from zerostate.cli.failures import EXIT_OK
from zerostate.cli.output import (
    escape_bytes,
    json_errors,
    print_bytes,
    print_json,
    print_notes,
)
from zerostate.cli.task.files import (
    STANDARD,
    OutputTargets,
    shareable_input,
)
from zerostate.errors import ConfigError, DeadlineError
from zerostate.jobs.options import TaskOptions, build_manifest_fields
from zerostate.jobs.scripts import import_hint
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.evidence.identity import Identity
    from zerostate.execution.manifest import Manifest
    from zerostate.execution.runner import TaskRun
    from zerostate.node.submission import TaskFiles

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

PREVIEW_BYTES: Final = 256
"""Size of the output preview in ``--json``."""

KEY_NAME: Final = "modules.key"
"""File in the module cache with the key that authenticates its entries."""

SLOW_MODULE_BYTES: Final = 2 << 20
"""Size from which a module takes seconds to compile."""

_MIB: Final = 1 << 20


def try_module(options: TaskOptions, outputs: OutputTargets, *, as_json: bool) -> int:
    """Run a module as an executor would, and print its output and resource usage.

    The input defaults to stdin, unless that is a terminal. The output goes to stdout
    unless `outputs` redirects it. The module's stderr and then the usage report go to
    stderr. With `as_json`, stdout gets one JSON object instead.

    Raises:
        ExecutionError: The module failed. Its output is printed first.
        InputFileError: A file is unreadable.
        OutputError: The output cannot be written.
        UnsupportedPlatformError: The platform is not Linux.
    """
    from zerostate.execution.bundle import unpack
    from zerostate.execution.captured_output import tail_bytes
    from zerostate.node.outputs import save_output

    with json_errors(as_json=as_json):
        outputs.check(as_json=as_json)
        task = _read_task(options, outputs)
        run = _run(task)
        has_files = task.manifest.files and run.failure is None
        output = run.output if run.failure is None else run.stdout
        path = None if outputs.output == STANDARD else outputs.output
        if path or (outputs.directory and has_files):
            directory = outputs.directory if has_files else None
            save_output(output, has_files=has_files, path=path, directory=directory)
    stream = bytes(unpack(output).stream) if has_files else output
    if as_json:
        print_json(_as_json(task.manifest, run, stream))
    else:
        if path is None:
            print_bytes(stream if run.failure is None else tail_bytes(stream))
        print_notes(escape_bytes(run.stderr).splitlines())
        print_notes(_lines(task.manifest, run))
        if has_files and outputs.directory is None and unpack(output).files:
            print_notes(
                ["note: the module wrote files; use --output-dir DIR to save them"]
            )
    if run.failure is not None:
        if isinstance(run.failure, DeadlineError) and run.run_time_ns:
            # The default hint also covers compilation on an executor.
            run.failure.hint = "check for an infinite loop"
        run.failure.hint = import_hint(escape_bytes(run.stderr)) or run.failure.hint
        raise run.failure
    return EXIT_OK


def module_cache_dir(environ: Mapping[str, str] = os.environ) -> Path | None:
    """Return the compiled module cache in ``$XDG_CACHE_HOME`` or ``~/.cache``, if either is set."""
    configured = Path(environ.get("XDG_CACHE_HOME", ""))
    home = Path(environ.get("HOME", ""))
    caches = configured if configured.is_absolute() else home / ".cache"
    return caches / "zerostate" / "modules" if caches.is_absolute() else None


def _read_task(options: TaskOptions, outputs: OutputTargets) -> "TaskFiles":
    from zerostate.node.submission import TaskSubmission, load_files

    source = options.input
    if source is None and sys.stdin is not None and not sys.stdin.isatty():
        source = STANDARD
    with shareable_input(source) as path:
        return load_files(
            TaskSubmission(
                module_path=options.module,
                input_path=None if path is None else Path(path),
                files=options.files,
                manifest=build_manifest_fields(
                    options, wants_files=outputs.directory is not None
                ),
                members=options.members,
                deadline_s=0.0,
            )
        )


def _run(task: "TaskFiles") -> "TaskRun":
    import trio

    from zerostate.clock import SystemClock
    from zerostate.execution.config import MAX_COMPILE_TIMEOUT_S, ExecutionConfig
    from zerostate.execution.manifest import MAX_WALL_S
    from zerostate.execution.modules import SUFFIX, cache_key
    from zerostate.execution.order import TaskOrder, check_order
    from zerostate.execution.runner import open_runner
    from zerostate.execution.tracing import ExecutionTracer
    from zerostate.ids import TraceIdHex, new_guild_id, new_task_id

    cache_dir, identity = _module_cache()
    # A busy local machine may compile more slowly than an executor.
    config = ExecutionConfig(
        compile_timeout_s=MAX_COMPILE_TIMEOUT_S,
        max_task_wall_s=MAX_WALL_S,
        cache_dir=cache_dir,
    )
    order = TaskOrder(
        task_id=new_task_id(),
        guild_id=new_guild_id(),
        requester=identity.peer_id,
        manifest=task.manifest.canonical_bytes(),
        module=task.module,
        input=task.input,
        trace_id=TraceIdHex(""),
    )
    check_order(order, config)
    key = cache_key(task.manifest.module_sha256, task.manifest.limits.stack_bytes)
    is_cached = cache_dir is not None and (cache_dir / f"{key}{SUFFIX}").exists()
    if len(task.module) >= SLOW_MODULE_BYTES and not is_cached:
        print_notes(["compiling the module"])

    async def run() -> "TaskRun":
        async with open_runner(
            config,
            identity,
            tracer=ExecutionTracer(),
            clock=SystemClock(),
        ) as runner:
            return await runner.run_again(task.manifest, task.module, task.input)

    return trio.run(run)


def _module_cache() -> "tuple[Path | None, Identity]":
    """Return the module cache directory, or None if unavailable, and its signing identity."""
    from zerostate.evidence.identity import Identity
    from zerostate.node.storage.identity import load_or_create

    directory = module_cache_dir()
    if directory is not None:
        with suppress(OSError, ConfigError):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            return directory, load_or_create(directory / KEY_NAME)
    # No signature is persisted, so a throwaway identity is enough.
    return None, Identity.generate()


def _as_json(manifest: "Manifest", run: "TaskRun", stream: bytes) -> dict[str, object]:
    """Return the ``--json`` object, which uses the field names of a receipt."""
    from zerostate.execution.captured_output import CapturedOutput

    usage = run.usage
    document: dict[str, object] = {
        "outcome": run.outcome,
        "exit_code": run.exit_code,
        "trap": run.trap,
        "output_bytes": len(run.output),
        "output_sha256": hashlib.sha256(run.output).hexdigest(),
        "output_preview": stream[:PREVIEW_BYTES].decode(errors="replace"),
        **CapturedOutput(stderr=run.stderr, stdout=run.stdout).as_json(),
        "fuel_used": usage.fuel_used,
        "memory_peak_bytes": usage.memory_peak_bytes,
        "cpu_time_ns": usage.cpu_time_ns,
        "wall_time_ns": usage.wall_time_ns,
        "run_time_ns": run.run_time_ns,
        "price": manifest.price.price(usage.fuel_used, run.outcome),
    }
    if run.failure is not None:
        document["error"] = failure_of(run.failure).as_json()
    return document


def _lines(manifest: "Manifest", run: "TaskRun") -> Iterator[str]:
    """Yield the resource usage and limits, or nothing if the module never ran."""
    from zerostate.execution.config import ExecutionConfig

    if not run.run_time_ns:
        return
    usage, limits = run.usage, manifest.limits
    peak_mib, limit_mib = usage.memory_peak_bytes / _MIB, limits.memory_bytes / _MIB
    run_s, compile_s = (
        time_ns / NS_PER_S
        for time_ns in (run.run_time_ns, usage.wall_time_ns - run.run_time_ns)
    )
    yield f"outcome  {run.outcome}"
    if run.outcome not in {"ok", "out_of_fuel"} and usage.fuel_used == limits.fuel:
        cause = "a trap" if run.outcome == "trap" else run.outcome
        yield f"fuel     unknown after {cause}; counted as the limit, {limits.fuel:,}"
    else:
        yield f"fuel     {usage.fuel_used:,} of {limits.fuel:,}"
    # A lost worker cannot be measured, so its run reports every limit as its usage.
    is_unmeasured = run.failure is not None and (
        (usage.fuel_used, usage.memory_peak_bytes, usage.output_bytes)
        == (limits.fuel, limits.memory_bytes, limits.output_bytes)
    )
    if is_unmeasured:
        yield f"memory   unknown; at most {limit_mib:,.1f} MiB"
    else:
        yield f"memory   {peak_mib:,.1f} MiB of {limit_mib:,.1f} MiB"
    if run.outcome == "output_limit":
        yield f"output   more than {limits.output_bytes:,} bytes"
    elif is_unmeasured:
        yield f"output   unknown; at most {limits.output_bytes:,} bytes"
    else:
        yield f"output   {usage.output_bytes:,} bytes of {limits.output_bytes:,}"
    yield f"time     {run_s:.3f} s of {limits.wall_s:g} s, after {compile_s:.3f} s to compile"
    yield f"price    {manifest.price.price(usage.fuel_used, run.outcome):,}"
    default_timeout_s = ExecutionConfig().compile_timeout_s
    if compile_s > default_timeout_s:
        yield (
            f"warning: slow compilation; executors time out after {default_timeout_s:g} s"
            " unless they set a higher compile_timeout_s"
        )
