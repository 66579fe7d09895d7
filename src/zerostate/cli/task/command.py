"""``zerostate task``: command definitions and options."""

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from typer.core import TyperCommand
from typing_extensions import override

from zerostate.cli.node.client import NodeOption
from zerostate.cli.options import Json, Verbose, parse_seconds
from zerostate.cli.output import json_errors, print_json, print_lines, print_notes
from zerostate.cli.parameters import argument, option
from zerostate.cli.task.files import OutputTargets, parse_file_options, variables
from zerostate.cli.task.options import (
    Arguments,
    Deadline,
    Details,
    Files,
    Fuel,
    InputFile,
    ManifestFile,
    MaxOutput,
    Memory,
    Module,
    OutputDir,
    OutputFile,
    QueueTimeout,
    RequirementsFile,
    SpotCheck,
    SpotCheckBy,
    TaskId,
    Variables,
    WallTime,
)
from zerostate.cli.task.python_script import configure_python
from zerostate.jobs.options import TaskOptions
from zerostate.jobs.scripts import resolve_script

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415
# `_task_options` reads parameters from the context.
# ruff: noqa: ARG001

WAIT_S: Final = 60.0

QUEUE_S: Final = 1800.0

_LIMITS: Final = ("fuel", "memory_bytes", "wall_s", "output_bytes")

_MODULE_ARGS: Final = "zerostate.module_args"

task_app = typer.Typer(help="Run and submit tasks, and verify receipts.")


@task_app.command()
def submit(
    context: typer.Context,
    module: Module,
    args: Arguments = None,
    *,
    task_input: InputFile = None,
    files: Files = None,
    requirements: RequirementsFile = None,
    env: Variables = None,
    manifest: ManifestFile = None,
    fuel: Fuel = None,
    memory_bytes: Memory = None,
    wall_s: WallTime = None,
    output_bytes: MaxOutput = None,
    members: Annotated[
        int,
        option(
            "N",
            "Number of guild members to wait for. Executors bid for the task.",
            min=1,
        ),
    ] = 1,
    deadline_s: Deadline = None,
    queue_s: QueueTimeout = QUEUE_S,
    spot_check: SpotCheck = None,
    spot_check_by: SpotCheckBy = None,
    output: OutputFile = None,
    output_dir: OutputDir = None,
    detach: Annotated[
        bool, option("--detach", "Print the task's id and exit without waiting.")
    ] = False,
    details: Details = False,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Submit a task and wait for its result.

    The node pays for the task. Ctrl-C stops waiting but does not cancel the task; use
    'zerostate task cancel' for that.
    """
    from zerostate.cli.task import client

    with json_errors(as_json=as_json):
        options = resolve_script(_task_options(context, args or ()))
    outputs = OutputTargets(output, output_dir)
    request = client.Request(node, as_json, details)
    return client.submit(options, request, outputs, detach=detach)


def _task_options(context: typer.Context, args: Sequence[str]) -> TaskOptions:
    """Collect the parameters that describe a task, from any command that runs one."""
    given = context.params
    # An explicit --queue differs from its default; see `TaskSubmission.waits_for_absent`.
    source = context.get_parameter_source("queue_s")
    options = TaskOptions(
        module=given["module"],
        args=args,
        input=given.get("task_input"),
        files=parse_file_options(given["files"] or ()),
        env=variables(given["env"] or ()),
        manifest=given["manifest"],
        requirements=given["requirements"],
        limits={name: given[name] for name in _LIMITS},
        members=given.get("members", 1),
        deadline_s=given.get("deadline_s"),
        queue_s=given["queue_s"] if source and source.name != "DEFAULT" else None,
        spot_check_ratio=given.get("spot_check"),
        spot_check_by=given.get("spot_check_by"),
    )
    if options.spot_check_by == "executor" and not options.spot_check_ratio:
        note = (
            "note: with --spot-check-by executor, nothing is checked by default; add --spot-check SHARE"
            " unless the node sets spot_check_ratio"
        )
        print_notes([note])
    return options


class _MapCommand(TyperCommand):
    """Command whose arguments after ``--`` are the module's, not further inputs."""

    @override
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        end = args.index("--") if "--" in args else len(args)
        ctx.meta[_MODULE_ARGS] = args[end + 1 :]
        return super().parse_args(ctx, args[:end])


@task_app.command("map", cls=_MapCommand)
def map_(
    context: typer.Context,
    module: Module,
    inputs: Annotated[
        list[Path], argument("INPUT...", "Input files, or directories of them.")
    ],
    *,
    output_dir: Annotated[
        Path, option("DIR", "Directory for the outputs, named after the inputs.")
    ],
    files: Files = None,
    requirements: RequirementsFile = None,
    env: Variables = None,
    manifest: ManifestFile = None,
    fuel: Fuel = None,
    memory_bytes: Memory = None,
    wall_s: WallTime = None,
    output_bytes: MaxOutput = None,
    retries: Annotated[
        int,
        option(
            "N",
            "Retries per input after a failure that the module did not cause.",
            min=0,
        ),
    ] = 2,
    keep_going: Annotated[
        bool,
        option("--keep-going", "Continue even if the first inputs all fail alike."),
    ] = False,
    _redo_suspect: Annotated[
        bool,
        option(
            "--redo-suspect",
            "Implied: the unchecked outputs of an executor that failed a spot check"
            " always run again.",
        ),
    ] = False,
    budget: Annotated[
        int | None,
        option(
            "AMOUNT",
            "Limit on the job's total cost in minor units, including earlier runs.",
            min=0,
            max=2**63 - 1,
        ),
    ] = None,
    deadline_s: Deadline = None,
    queue_s: QueueTimeout = QUEUE_S,
    spot_check: SpotCheck = None,
    spot_check_by: SpotCheckBy = None,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Run a module once per input, on all available executors.

    Put the module's arguments after --. Ctrl-C cancels the unfinished tasks. Run the
    same command again to resume the job.
    """
    from zerostate.cli.task.map_run import run_map

    with json_errors(as_json=as_json):
        options = _task_options(context, context.meta[_MODULE_ARGS])
    return run_map(
        options,
        inputs,
        output_dir,
        node=node,
        retries=retries,
        budget=budget,
        keep_going=keep_going,
        as_json=as_json,
    )


@task_app.command("try")
def try_(
    context: typer.Context,
    module: Module,
    args: Arguments = None,
    *,
    task_input: InputFile = None,
    files: Files = None,
    requirements: RequirementsFile = None,
    env: Variables = None,
    manifest: ManifestFile = None,
    fuel: Fuel = None,
    memory_bytes: Memory = None,
    wall_s: WallTime = None,
    output_bytes: MaxOutput = None,
    output: OutputFile = None,
    output_dir: OutputDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Run a module locally in the executor sandbox.

    Requires no node or network. Reads standard input unless --input is set. Writes the
    module's output to standard output, and its resource usage and price to standard
    error.
    """
    from zerostate.cli.task.local_run import try_module

    with json_errors(as_json=as_json):
        options = resolve_script(_task_options(context, args or ()))
    return try_module(options, OutputTargets(output, output_dir), as_json=as_json)


task_app.command("python")(configure_python)


@task_app.command("list")
def list_(
    *,
    limit: Annotated[
        int, option("N", "Maximum number of tasks.", min=1, max=1000)
    ] = 20,
    suspect: Annotated[
        bool,
        option(
            "--suspect", "Only unchecked results of executors that failed a spot check."
        ),
    ] = False,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List a node's most recent tasks."""
    from zerostate.cli.task import client

    return client.list_newest(
        client.Request(node, as_json), limit=limit, suspect=suspect
    )


@task_app.command()
def status(
    task_id: TaskId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show a task's state and stages."""
    from zerostate.cli.task import client

    return client.status(task_id, client.Request(node, as_json))


@task_app.command()
def cancel(
    task_id: TaskId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Cancel a queued or running task at no cost."""
    from zerostate.cli.task import client

    return client.cancel(task_id, client.Request(node, as_json))


@task_app.command()
def result(
    task_id: TaskId,
    *,
    wait_s: Annotated[
        float,
        option(
            "--wait SECONDS", "How long to wait for the task.", parser=parse_seconds
        ),
    ] = WAIT_S,
    output: OutputFile = None,
    output_dir: OutputDir = None,
    details: Details = False,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Wait for a task to finish and show its result."""
    from zerostate.cli.task import client

    request = client.Request(node, as_json, details)
    outputs = OutputTargets(output, output_dir)
    return client.result(task_id, request, outputs, wait_s=wait_s)


@task_app.command()
def verify(
    receipt: Annotated[
        Path, argument("RECEIPT", "Receipt file, or the directory that contains it.")
    ],
    *,
    manifest: Annotated[
        Path | None, option("--manifest FILE", "Manifest as sent to the executor.")
    ] = None,
    module: Annotated[
        Path | None, option("--module WASM", "WebAssembly module.")
    ] = None,
    task_input: Annotated[Path | None, option("--input FILE", "Task input.")] = None,
    output: Annotated[Path | None, option("--output FILE", "Task output.")] = None,
    witness: Annotated[
        Path | None, option("--witness FILE", "Signed witness statement.")
    ] = None,
    rerun: Annotated[
        bool | None,
        option(
            "--rerun/--no-rerun",
            "Rerun the module locally and compare the output. Default: if the module"
            " and input are available.",
        ),
    ] = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Verify a task's receipt.

    Exit code: 0 confirmed, 4 contradicted, 5 undecided.

    By default, the files named manifest, module, input, output and witness are read
    from the directory of RECEIPT, where a node stores them.
    """
    from zerostate.cli.task.receipt import (
        VERDICT_EXIT_CODES,
        verdict_json,
        verdict_lines,
    )
    from zerostate.execution.proof import ProofFiles
    from zerostate.execution.proof import verify as verify_files

    files = ProofFiles(
        receipt=receipt,
        manifest=manifest,
        module=module,
        input=task_input,
        output=output,
        witness=witness,
    )
    with json_errors(as_json=as_json):
        verdict = verify_files(files, rerun=rerun)
    if as_json:
        print_json(verdict_json(verdict))
    else:
        print_lines(verdict_lines(verdict))
    return VERDICT_EXIT_CODES[verdict.verdict]
