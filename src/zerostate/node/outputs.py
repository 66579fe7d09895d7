"""Writing task output to the paths that the user specified."""

from pathlib import Path

from zerostate.errors import OutputError
from zerostate.execution.bundle import unpack


def check_empty(directory: Path) -> None:
    """Check that `directory` is empty or missing, because the module chooses the file names.

    Raises:
        OutputError: The path is not empty or is not a directory.
    """
    try:
        if any(directory.iterdir()):
            raise OutputError(
                f"{directory}: not empty; specify a new or empty directory"
            )
    except FileNotFoundError:
        return
    except OSError as exc:
        raise OutputError(f"{directory}: {exc.strerror}") from exc


def save_output(
    output: bytes, *, has_files: bool, path: Path | None, directory: Path | None
) -> None:
    """Write standard output to `path` and output files to `directory`, where these are set.

    `has_files` means that `output` is a file bundle. `directory` must be empty or missing.

    Raises:
        OutputError: Writing failed, or `directory` is set but the task has no files.
        BundleError: `output` is not a valid bundle.
    """
    if directory is not None and not has_files:
        raise OutputError(
            f"{directory}: this task has no files; resubmit it with an output directory"
        )
    try:
        if not has_files:
            if path is not None:
                path.write_bytes(output)
            return
        bundle = unpack(output)
        if path is not None:
            path.write_bytes(bundle.stream)
        if directory is None:
            return
        check_empty(directory)
        directory.mkdir(parents=True, exist_ok=True)
        for name, contents in bundle.files.items():
            file = directory / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(contents)
    except OSError as exc:
        raise OutputError(f"{exc.filename or path}: {exc.strerror}") from exc
