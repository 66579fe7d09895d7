"""The input files of a job, and its output directory with the journal for resumption.

Outputs are named relative to the common directory of the first run's inputs. Symbolic
links are followed, but each directory is read once, and a broken link is an error. If
the module can write files, inputs named like ``a.csv`` and ``a.csv.files/b`` are
rejected, because their outputs would collide.
"""

import json
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import BinaryIO, Final, final

from zerostate._base.platform.files import lock
from zerostate.errors import ConfigError, InputFileError, OutputError
from zerostate.jobs.reports import archived_output, unconfirmed_payments
from zerostate.jobs.runner import Attempt, new_job_id
from zerostate.node.outputs import save_output

JOURNAL_NAME: Final = ".zerostate-job"
"""JSON Lines file with a header, the input root and the trace context.

Each attempt adds its reservation before it is submitted, and its outcome when it ends.
Separate lines have its executor, and the verdict of its spot check.
Another header starts the job of a changed program.
"""

FILES_SUFFIX: Final = ".files"
"""Suffix of the directory for the files that the module writes for one input."""

_DRAFT_NAME: Final = ".zerostate-output"
_VERSION: Final = 1


def label_inputs(
    paths: Sequence[Path], output_dir: Path, hidden: list[Path] | None = None
) -> dict[str, Path]:
    """Return the input files by label: their paths relative to their common directory.

    A directory stands for all files below it, except hidden ones and the outputs.

    Args:
        hidden: Receives the hidden files and directories that are left out.

    Raises:
        InputFileError: A path is not a regular file or directory, or there are no files.
    """
    excluded = Path(os.path.abspath(output_dir))  # noqa: PTH100  # normalises "..", not links
    files: list[Path] = []
    roots: list[Path] = []
    hidden = [] if hidden is None else hidden
    for given in paths:
        path = Path(os.path.abspath(given))  # noqa: PTH100  # as above
        if path.is_dir():
            if path.is_relative_to(excluded):
                raise InputFileError(f"input {given}: is part of the output directory")
            files += _files_below(path, path.resolve(), {excluded.resolve()}, hidden)
            roots.append(path)
        elif not path.is_file():
            reason = "not a regular file" if path.exists() else "no such file"
            raise InputFileError(f"input {given}: {reason}")
        elif path.is_relative_to(excluded) or path.name in {JOURNAL_NAME, _DRAFT_NAME}:
            raise InputFileError(f"input {given}: is a file of an output directory")
        else:
            files.append(path)
            roots.append(path.parent)
    if not files:
        reason = "have only hidden files" if hidden else "are empty"
        raise InputFileError(f"no input files: the directories {reason}")
    hidden[:] = sorted({*hidden} - {*files, *roots})
    root = os.path.commonpath(roots)
    return {str(path.relative_to(root)): path for path in files}


def _files_below(
    directory: Path, root: Path, seen: set[Path], hidden: list[Path]
) -> Iterator[Path]:
    """Follow links, except into or above `root`; `seen` has the directories to skip."""
    try:
        for path in sorted(directory.iterdir()):
            if path.name.startswith("."):
                if Path(os.path.realpath(path)) not in seen:
                    hidden.append(path)
            elif path.is_file():
                yield path
            elif not path.exists():
                raise InputFileError(f"input {path}: broken symbolic link")
            elif path.is_dir() and (target := path.resolve()) not in seen:
                overlaps = target.is_relative_to(root) or root.is_relative_to(target)
                if not (overlaps and path.is_symlink()):
                    seen.add(target)
                    yield from _files_below(path, root, seen, hidden)
    except OSError as exc:
        raise InputFileError(f"input {directory}: {exc.strerror}") from exc


@final
@dataclass(frozen=True, slots=True)
class AttemptEntry:
    """The journal's record of a finished attempt."""

    label: str
    input_sha256: str
    attempt: int
    task_id: str
    price: int
    output_bytes: int | None
    """Size of the saved output; None if the attempt failed."""


@final
@dataclass(frozen=True, slots=True, kw_only=True)
class SavedOutput:
    """The result that an earlier run has saved for an input."""

    path: Path
    has_files: bool
    task_id: str
    price: int
    trace_headers: Mapping[str, object]
    executor: str
    """Empty if the journal is from a release that did not record it."""
    spot_check: str | None
    spot_check_cost: int

    def read(self) -> tuple[bytes, dict[str, bytes]]:
        """Return the standard output and the files by name, or raise `OutputError`."""
        root = _files_directory(self.path)
        paths = sorted(root.rglob("*")) if self.has_files else []
        try:
            files = {
                str(path.relative_to(root)): path.read_bytes()
                for path in paths
                if path.is_file()
            }
            return self.path.read_bytes(), files
        except OSError as exc:
            raise OutputError(f"{exc.filename}: {exc.strerror}") from exc


@final
class JobDirectory:
    """A locked output directory. Use `open_job_directory`.

    Entries are not synced to disk, because the node returns the same outcome again.

    Attributes:
        prices: Price of each paid task, by id.
        unsettled: Label and reservation of the tasks without a recorded outcome, by id.
        trace_headers: Context of the first run's span, if there was one.
        suspects: The executors that have failed a spot check, in this run or earlier.
        unpaid: Price of each task that is not known to have been paid yet, by id.
    """

    def __init__(self, directory: Path, journal: BinaryIO, fingerprint: str) -> None:
        self._directory: Final = directory
        self._journal: Final = journal
        self._latest: Final[dict[str, AttemptEntry]] = {}
        self._input_root: str | None = None
        self._has_files = False
        self._unchecked: Final[dict[str, str]] = {}
        self._suspect_labels: Final[set[str]] = set()
        self._checks: Final[dict[str, tuple[str, str | None, int]]] = {}
        self.suspects: Final[set[str]] = set()
        self.unpaid: Final[dict[str, int]] = {}
        self.job_id = ""
        self.trace_headers: Mapping[str, object] | None = None
        self.prices: Final[dict[str, int]] = {}
        reservations: dict[str, tuple[str, int]] = {}
        line, program = b"\n", None
        for line in journal:
            with suppress(TypeError, ValueError):  # a crash may truncate a line
                match json.loads(line):
                    case {"version": 1, "job_id": str(job_id), "program": program}:
                        self._begin(job_id)
                    case {"version": version}:
                        raise ConfigError(
                            f"--output-dir: {directory / JOURNAL_NAME} has the unsupported"
                            f" version {version!r}; specify a new directory"
                        )
                    case {
                        "task_id": str(task_id),
                        "label": str(label),
                        "reserved": int(amount),
                    }:
                        _, earlier = reservations.get(task_id, (label, 0))
                        reservations[task_id] = label, max(earlier, amount)
                    case {"task_id": str(task_id), "settled": int(price)}:
                        # The same id is submitted again if the node never had the task.
                        reservations.pop(task_id, None)
                        self._add_price(task_id, price)
                    case {"task_id": _} as fields:
                        entry = AttemptEntry(**fields)
                        self._latest[entry.label] = entry
                        self._forget_output(entry.label)
                        reservations.pop(entry.task_id, None)
                        self._add_price(entry.task_id, entry.price)
                    case document:
                        self._restore(document)
        self.unsettled: Final = {
            task_id: reservation
            for task_id, reservation in reservations.items()
            if task_id not in self.prices
        }
        if not line.endswith(b"\n"):
            journal.write(b"\n")
        if program != fingerprint:
            _check_no_outputs(directory)
            self._begin(new_job_id())
            self._append(
                {"version": _VERSION, "job_id": self.job_id, "program": fingerprint}
            )
            os.fsync(journal.fileno())

    def _restore(self, document: object) -> None:
        """Apply a line of the journal that does not affect the cost."""
        match document:
            case {"trace_headers": dict(headers)}:
                self.trace_headers = headers
            case {"input_root": str(root)}:
                self._input_root = root
            case {"label": str(label), "unchecked": str(executor)}:
                self._unchecked[label] = executor
            case {
                "checked": str(task_id),
                "executor": str(executor),
                "verdict": str(verdict),
                "cost": int(cost),
            }:
                self._checks[task_id] = executor, verdict, cost
            case {"unpaid": dict(prices)}:
                self.unpaid.update(prices)
            case {"paid": str(task_id)}:
                self.unpaid.pop(task_id, None)
            case {"suspect": str(executor)}:
                self._mark_suspect(executor)

    def _begin(self, job_id: str) -> None:
        """Start a job. Of an earlier program's job, only the unsettled tasks remain."""
        self.job_id, self.trace_headers, self._input_root = job_id, None, None
        self._latest.clear()
        self._unchecked.clear()
        self._suspect_labels.clear()
        self.prices.clear()
        self.unpaid.clear()

    def _forget_output(self, label: str) -> None:
        self._unchecked.pop(label, None)
        self._suspect_labels.discard(label)

    def _mark_suspect(self, executor: str) -> bool:
        """Mark the present unchecked outputs of `executor`; return whether that is news."""
        labels = {label for label, each in self._unchecked.items() if each == executor}
        is_news = executor not in self.suspects or not labels <= self._suspect_labels
        self.suspects.add(executor)
        self._suspect_labels.update(labels)
        return is_news

    def _add_price(self, task_id: str, price: int) -> None:
        # A task whose record has expired on the node is journalled again, as free.
        if price:
            self.prices[task_id] = price

    def bind(self, inputs: Mapping[str, Path], *, has_files: bool) -> dict[str, Path]:
        """Relabel the result of `label_inputs` relative to the root of earlier runs.

        The common directory depends on the selection of inputs. If labels followed it,
        an input would be paid again, or overwrite the output of another one.
        `has_files` is whether the module can write files.

        Raises:
            ConfigError: An input is outside that root, or two outputs would collide.
            OutputError: The journal is not writable.
        """
        self._has_files = has_files
        if not inputs:
            return {}
        base = self._directory.resolve()
        label, path = next(iter(inputs.items()))
        root = path.parents[len(Path(label).parts) - 1]
        earlier = (base / (self._input_root or root)).resolve()
        # If none of the earlier inputs exists there, they have been moved.
        if any(os.path.isfile(earlier / name) for name in self._latest):  # noqa: PTH113  # never raises
            prefix = _prefix(root, earlier)
            if prefix is None:
                raise ConfigError(
                    f"--output-dir: {self._directory} holds the outputs for the inputs in"
                    f" {earlier}; specify a new directory for other inputs"
                )
            inputs = {str(prefix / name): path for name, path in inputs.items()}
            root = earlier
        if has_files:
            _check_collisions({*self._latest, *inputs})
        # Relative, so that the inputs and outputs can be moved together.
        relative = os.path.relpath(root.resolve(), base)
        if relative != self._input_root:
            self._log({"input_root": relative})
        return dict(inputs)

    def latest(self, label: str) -> AttemptEntry | None:
        """Return an input's last recorded attempt."""
        return self._latest.get(label)

    def has_output(self, entry: AttemptEntry) -> bool:
        path = self._directory / entry.label
        return path.is_file() and path.stat().st_size == entry.output_bytes

    def saved_output(self, label: str) -> SavedOutput:
        """Return the result of an input for which `has_output` is true."""
        entry = self._latest[label]
        unchecked = self._unchecked.get(label, ""), None, 0
        executor, verdict, check_cost = self._checks.get(entry.task_id, unchecked)
        return SavedOutput(
            path=self._directory / label,
            has_files=self._has_files,
            task_id=entry.task_id,
            price=entry.price,
            trace_headers=self.trace_headers or {},
            executor=executor,
            spot_check=verdict,
            spot_check_cost=check_cost,
        )

    def suspect_outputs(self) -> dict[str, str]:
        """Return the executor of each output that `record_suspects` has marked, by label."""
        return {label: self._unchecked[label] for label in sorted(self._suspect_labels)}

    def is_suspect(self, label: str) -> bool:
        return label in self._suspect_labels

    def discard_suspect_outputs(self) -> None:
        """Delete the `suspect_outputs`, or raise `OutputError`. They stay suspect until redone."""
        for path in (self._directory / label for label in self.suspect_outputs()):
            if self._has_files:
                shutil.rmtree(_files_directory(path), ignore_errors=True)
            try:
                path.unlink(missing_ok=True)
            except OSError as exc:
                raise OutputError(f"{path}: {exc.strerror}") from exc

    def record_suspects(self, executors: Iterable[str]) -> None:
        """Mark the unchecked outputs that `executors` have produced so far.

        Later ones are not affected: the node checks an executor's results until it trusts it again.
        """
        for executor in set(executors):
            if self._mark_suspect(executor):
                self._log({"suspect": executor})

    def record_debts(self, attempt: Attempt) -> None:
        """Record the prices of an attempt that the node has not paid yet."""
        if prices := unconfirmed_payments(attempt.task_id, attempt.report):
            self.unpaid.update(prices)
            self._log({"unpaid": prices})

    def record_payment(self, task_id: str) -> None:
        del self.unpaid[task_id]
        self._log({"paid": task_id})

    def record_trace(self, headers: Mapping[str, object] | None) -> None:
        if self.trace_headers is None and headers:
            self.trace_headers = headers
            self._log({"trace_headers": headers})

    def record_reservation(self, label: str, task_id: str, amount: int) -> None:
        self._log({"task_id": task_id, "label": label, "reserved": amount})
        if task_id not in self.prices:
            _, earlier = self.unsettled.get(task_id, (label, 0))
            self.unsettled[task_id] = label, max(earlier, amount)

    def record_settlement(self, task_id: str, price: int) -> None:
        """Record the price of an `unsettled` task whose output is not needed."""
        self._add_price(task_id, price)
        del self.unsettled[task_id]
        self._log({"task_id": task_id, "settled": price})

    def record(self, label: str, input_sha256: str, attempt: Attempt) -> None:
        """Save the output of a successful attempt, then append the attempt to the journal.

        Raises:
            OutputError: A write failed.
        """
        path, size_bytes = self._directory / label, None
        try:
            if self._has_files:
                shutil.rmtree(_files_directory(path), ignore_errors=True)
            if attempt.failure is None:
                size_bytes = self._save(path, attempt)
            elif label in self._latest:
                # The output of an earlier version of the input is stale.
                path.unlink(missing_ok=True)
            ids = (attempt.number, attempt.task_id)
            entry = AttemptEntry(label, input_sha256, *ids, attempt.price, size_bytes)
            self._append_outcome(entry, attempt)
        except OSError as exc:
            raise OutputError(f"{exc.filename or path}: {exc.strerror}") from exc

    def _append_outcome(self, entry: AttemptEntry, attempt: Attempt) -> None:
        self._latest[entry.label] = entry
        self._forget_output(entry.label)
        self._add_price(entry.task_id, entry.price)
        check = attempt.spot_check
        if check is not None:
            self.record_suspects(executor for executor, _ in check.mismatches)
            self._append(
                {
                    "checked": entry.task_id,
                    "executor": attempt.task.get("executor"),
                    "verdict": check.verdict,
                    "cost": check.cost,
                }
            )
        self.record_debts(attempt)
        if (executor := attempt.unchecked_executor) is None:
            self._append(asdict(entry))
        else:
            self._unchecked[entry.label] = executor
            self._append(asdict(entry), {"label": entry.label, "unchecked": executor})
        self.unsettled.pop(entry.task_id, None)

    def _save(self, path: Path, attempt: Attempt) -> int:
        path.parent.mkdir(parents=True, exist_ok=True)
        draft = self._directory / _DRAFT_NAME
        directory = _files_directory(path) if attempt.task.get("files") else None
        save_output(
            archived_output(attempt.task),
            has_files=attempt.task.get("files") is not None,
            path=draft,
            directory=directory,
        )
        return draft.replace(path).stat().st_size

    def _log(self, document: Mapping[str, object]) -> None:
        try:
            self._append(document)
        except OSError as exc:
            raise OutputError(f"{self._directory}: {exc.strerror}") from exc

    def _append(self, *documents: Mapping[str, object]) -> None:
        for document in documents:
            self._journal.write(json.dumps(document).encode() + b"\n")
        self._journal.flush()


def fingerprint_of_outputs(directory: Path) -> str | None:
    """Return the fingerprint of the program whose outputs `directory` has, if any."""
    fingerprint = None
    with suppress(OSError), (directory / JOURNAL_NAME).open("rb") as journal:
        for line in journal if _has_outputs(directory) else ():
            with suppress(ValueError):  # a crash may truncate a line
                match json.loads(line):
                    case {"version": 1, "program": str(program)}:
                        fingerprint = program
    return fingerprint


def _has_outputs(directory: Path) -> bool:
    own = {directory / JOURNAL_NAME, directory / _DRAFT_NAME}
    return any(path not in own and not path.is_dir() for path in directory.rglob("*"))


def _check_no_outputs(directory: Path) -> None:
    if _has_outputs(directory):
        raise ConfigError(
            f"--output-dir: {directory} has the outputs of a different module, arguments,"
            " environment or files; specify a new directory, or delete the outputs"
        )


def _prefix(directory: Path, root: Path) -> Path | None:
    """Return the path of `directory` below the resolved `root`, or None if it is outside."""
    for ancestor in (directory, *directory.parents):
        if ancestor.resolve() == root:
            return directory.relative_to(ancestor)
    return None


def _files_directory(output: Path) -> Path:
    return output.with_name(output.name + FILES_SUFFIX)


def _check_collisions(labels: set[str]) -> None:
    for label in sorted(labels):
        for name in map(str, (label, *Path(label).parents)):
            owner = name.removesuffix(FILES_SUFFIX)
            if owner != name and owner in labels:
                raise ConfigError(
                    f"the output of {label} would collide with the files that the module"
                    f" writes for {owner}; process these inputs in separate jobs"
                )


@contextmanager
def open_job_directory(directory: Path, fingerprint: str) -> Iterator[JobDirectory]:
    """Create or reopen the output directory of the program with this `fingerprint`.

    Raises:
        ConfigError: The directory has other contents, or another process is using it.
        OutputError: The directory is not writable.
    """
    path = directory / JOURNAL_NAME
    with ExitStack() as stack:
        try:
            directory.mkdir(parents=True, exist_ok=True)
            if not path.exists() and any(directory.iterdir()):
                raise ConfigError(
                    f"--output-dir: {directory} is not empty, and has no job to resume;"
                    " specify a new or empty directory"
                )
            journal = stack.enter_context(path.open("a+b"))
            lock(journal.fileno())
            journal.seek(0)
            opened = JobDirectory(directory, journal, fingerprint)
        except BlockingIOError as exc:
            raise ConfigError(
                f"--output-dir: another 'zerostate task map' is writing to {directory}"
            ) from exc
        except OSError as exc:
            raise OutputError(f"{directory}: {exc.strerror}") from exc
        yield opened
