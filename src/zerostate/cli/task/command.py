"""``zerostate task``: tasks of a running node, and what proves them."""

from pathlib import Path
from typing import Annotated, Final

import typer

from zerostate.cli.node.client import NodeOption
from zerostate.cli.options import Json, Verbose, parse_seconds
from zerostate.cli.output import failing_as_json, print_json, print_lines
from zerostate.cli.task.files import (
    BEYOND_WALL_S,
    COMPILE_S_PER_MIB,
    USUAL_DEADLINE_S,
    OutputPlaces,
    TaskOptions,
)

# Nothing heavy is imported above: each command loads what it needs when it is called.
# ruff: noqa: PLC0415

WAIT_S: Final = 60.0
"""How long a result is waited for by default, in seconds."""

QUEUE_S: Final = 1800.0
"""How long a task waits for an executor that is free by default, in seconds."""

task_app = typer.Typer(help="Try and submit tasks, and verify receipts.")

TaskId = Annotated[
    str, typer.Argument(metavar="ID", help="Task id: task-… and 32 hex digits.")
]
OutputFile = Annotated[
    Path | None,
    typer.Option(
        "--output",
        metavar="FILE",
        help="Write the task's output to this file; - is standard output.",
    ),
]
OutputDir = Annotated[
    Path | None,
    typer.Option(
        "--output-dir",
        metavar="DIR",
        help="Write the files that the module makes to this new directory.",
    ),
]

Module = Annotated[
    Path,
    # Here and below: the code that opens a file reports what is wrong with it.
    typer.Argument(metavar="MODULE", readable=False, help="WebAssembly module to run."),
]
Arguments = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="ARG", help="Arguments of the module; after -- if any begins with -."
    ),
]
InputFile = Annotated[
    Path | None,
    typer.Option(
        "--input",
        metavar="FILE",
        readable=False,
        help="Input of the task; - is standard input.",
    ),
]
Files = Annotated[
    list[str] | None,
    typer.Option(
        "--file",
        metavar="[NAME=]PATH",
        help="A file that the module can open, under this name. Repeatable.",
    ),
]
Variables = Annotated[
    list[str] | None,
    typer.Option(
        "--env",
        metavar="NAME=VALUE",
        help="An environment variable of the module. Repeatable.",
    ),
]
ManifestFile = Annotated[
    Path | None,
    typer.Option(
        "--manifest",
        metavar="FILE",
        readable=False,
        help="JSON or TOML file with manifest fields to set, such as limits or price.",
    ),
]


Details = Annotated[
    bool,
    typer.Option(
        "--details", help="Show each stage, the receipt and the payment, too."
    ),
]


@task_app.command()
def submit(
    module: Module,
    args: Arguments = None,
    *,
    task_input: InputFile = None,
    files: Files = None,
    env: Variables = None,
    manifest: ManifestFile = None,
    members: Annotated[
        int,
        typer.Option(
            metavar="N",
            min=1,
            help="Peers that the guild waits for. Several executors bid for the task.",
        ),
    ] = 1,
    deadline_s: Annotated[
        float | None,
        typer.Option(
            "--deadline",
            metavar="SECONDS",
            parser=parse_seconds,
            help=f"How long the task may take. Default: {USUAL_DEADLINE_S:.0f}, or"
            f" limits.wall_s and {BEYOND_WALL_S:.0f} if that is more; and"
            f" {COMPILE_S_PER_MIB} for each MiB of the module.",
        ),
    ] = None,
    queue_s: Annotated[
        float,
        typer.Option(
            "--queue",
            metavar="SECONDS",
            parser=parse_seconds,
            help="How long to wait for an executor that is free.",
        ),
    ] = QUEUE_S,
    output: OutputFile = None,
    output_dir: OutputDir = None,
    detach: Annotated[
        bool,
        typer.Option("--detach", help="Print the task's id and exit without waiting."),
    ] = False,
    details: Details = False,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Submit a task and wait for its result.

    The node pays for it. Ctrl-C ends the waiting, not the task: that is "task cancel".
    """
    from zerostate.cli.task import client

    options = TaskOptions(
        module=module,
        args=args or (),
        input=task_input,
        files=files or (),
        env=env or (),
        manifest=manifest,
        members=members,
        deadline_s=deadline_s,
        queue_s=queue_s,
    )
    outputs = OutputPlaces(output, output_dir)
    request = client.Request(node, as_json, details)
    return client.submit(options, request, outputs, detach=detach)


@task_app.command("try")
def try_(
    module: Module,
    args: Arguments = None,
    *,
    task_input: InputFile = None,
    files: Files = None,
    env: Variables = None,
    manifest: ManifestFile = None,
    output: OutputFile = None,
    output_dir: OutputDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Run a module here, in the sandbox that executors use.

    Needs no node and no network. Without --input, the input is standard input. The output
    goes to standard output; what the module used and would cost, to standard error.
    """
    from zerostate.cli.task.local_run import try_module

    options = TaskOptions(
        module=module,
        args=args or (),
        input=task_input,
        files=files or (),
        env=env or (),
        manifest=manifest,
    )
    return try_module(options, OutputPlaces(output, output_dir), as_json=as_json)


@task_app.command("list")
def list_(
    *,
    limit: Annotated[
        int, typer.Option(metavar="N", min=1, max=1000, help="How many tasks to show.")
    ] = 20,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show the newest tasks of a node."""
    from zerostate.cli.task import client

    return client.list_newest(client.Request(node, as_json), limit=limit)


@task_app.command()
def status(
    task_id: TaskId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show how far a task is, and its stages."""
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
    """Cancel a task that is queued or running. It costs nothing."""
    from zerostate.cli.task import client

    return client.cancel(task_id, client.Request(node, as_json))


@task_app.command()
def result(
    task_id: TaskId,
    *,
    wait_s: Annotated[
        float,
        typer.Option(
            "--wait",
            metavar="SECONDS",
            parser=parse_seconds,
            help="How long to wait for the task.",
        ),
    ] = WAIT_S,
    output: OutputFile = None,
    output_dir: OutputDir = None,
    details: Details = False,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Wait for a task to end, and show its result."""
    from zerostate.cli.task import client

    request = client.Request(node, as_json, details)
    outputs = OutputPlaces(output, output_dir)
    return client.result(task_id, request, outputs, wait_s=wait_s)


@task_app.command()
def verify(
    receipt: Annotated[
        Path,
        typer.Argument(
            metavar="RECEIPT",
            readable=False,
            help="The receipt's file, or the directory that it is in.",
        ),
    ],
    *,
    manifest: Annotated[
        Path | None,
        typer.Option(
            "--manifest",
            metavar="FILE",
            readable=False,
            help="Manifest, as it was sent.",
        ),
    ] = None,
    module: Annotated[
        Path | None,
        typer.Option("--module", metavar="WASM", readable=False, help="Module."),
    ] = None,
    task_input: Annotated[
        Path | None,
        typer.Option("--input", metavar="FILE", readable=False, help="Input."),
    ] = None,
    output: Annotated[
        Path | None,
        typer.Option("--output", metavar="FILE", readable=False, help="Output."),
    ] = None,
    witness: Annotated[
        Path | None,
        typer.Option(
            "--witness",
            metavar="FILE",
            readable=False,
            help="Statement that a witness signed.",
        ),
    ] = None,
    rerun: Annotated[
        bool | None,
        typer.Option(
            "--rerun/--no-rerun",
            help="Run the module here and compare the output. Default: do so if module"
            " and input are there.",
        ),
    ] = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Check whether a task's receipt is true.

    Exit code: 0 confirmed, 4 contradicted, 5 undecided.

    Files that no option names are looked for beside RECEIPT, where a node keeps them:
    manifest, module, input, output, witness.
    """
    from zerostate.cli.task.receipt import ProofFiles
    from zerostate.cli.task.receipt import verify as verify_files

    files = ProofFiles(
        receipt=receipt,
        manifest=manifest,
        module=module,
        input=task_input,
        output=output,
        witness=witness,
    )
    with failing_as_json(as_json=as_json):
        found = verify_files(files, rerun=rerun)
    if as_json:
        print_json(found.as_json())
    else:
        print_lines(found.lines())
    return found.exit_code
