"""The parameters that all tasks of a job have in common."""

import hashlib
import json
import logging
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path
from typing import Final, Self, final

from zerostate.errors import OutputError
from zerostate.execution.bundle import pack, unpack
from zerostate.execution.manifest import Manifest
from zerostate.execution.manifest_constants import MAX_ARGUMENT_CHARS, MAX_VARIABLES
from zerostate.jobs.options import (
    TaskOptions,
    build_manifest_fields,
    default_deadline_s,
)
from zerostate.jobs.reports import object_field
from zerostate.jobs.scripts import module_variants, resolve_script
from zerostate.node.submission import TaskSubmission, load_files

INPUT_VARIABLE: Final = "ZEROSTATE_INPUT"
"""Environment variable with the name of a task's input."""

_log: Final = logging.getLogger(__name__)


@final
@dataclass(frozen=True, slots=True)
class Program:
    """A validated module with its arguments, files and terms."""

    params: Mapping[str, object]
    """Parameters of ``job_submit``."""

    manifest: Manifest

    files: Mapping[str, bytes | memoryview]
    """Contents of the named files, which `fingerprint` covers."""

    files_sha256: bytes

    is_script: bool

    added_files: frozenset[str] = frozenset()
    """Names of the files that a script's imports and dependencies added to those given."""

    @property
    def fingerprint(self) -> str:
        """Hash of everything but the input that determines a successful task's output."""
        # Without the seed version, a job that an earlier release began can be resumed.
        terms = {"limits", "price", "capabilities", "seed_version"}
        program = self.manifest.model_dump(exclude=terms)
        document = json.dumps(program, sort_keys=True).encode()
        return hashlib.sha256(document + self.files_sha256).hexdigest()

    @classmethod
    def load(
        cls, options: TaskOptions, overrides: Mapping[str, object] | None = None
    ) -> Self:
        """Read and validate the files of `options`; `overrides` are manifest fields.

        Raises:
            ZeroStateError: A file or the manifest is invalid.
        """
        source, given = options.module, {options.module.name, *options.files}
        options = resolve_script(options)
        fields = build_manifest_fields(options)
        for name, value in (overrides or {}).items():
            base = fields.get(name)
            if isinstance(base, dict) and isinstance(value, dict):
                fields[name] = {**base, **value}
            else:
                fields[name] = value
        deadline_s = options.deadline_s or default_deadline_s(options.module, fields)
        task = load_files(
            TaskSubmission(
                options.module, None, fields, 1, deadline_s, files=options.files
            )
        )
        manifest = task.manifest
        params = {
            "module_path": str(options.module.absolute()),
            # A module that is rebuilt during the job must not mix into its outputs.
            "manifest": {**fields, "module_sha256": manifest.module_sha256},
            "files": options.file_params(),
            "deadline_s": deadline_s,
            **options.optional_params(),
        }
        return cls(
            params,
            manifest,
            unpack(task.input).files if manifest.files else {},
            task.input_sha256,
            is_script=options.module != source,
            added_files=frozenset(options.files.keys() - given),
        )

    def resuming(self, fingerprint: str | None) -> Self:
        """Return the form of this script that has `fingerprint`, or else the script unchanged.

        An earlier release may have begun the job on another module, and with fewer files.
        """
        if not self.is_script or fingerprint in {None, self.fingerprint}:
            return self
        modules = frozenset(name for name in self.added_files if name.endswith(".py"))
        same_module: list[Self] = [self, self._without(modules)]
        programs: list[Self] = [*same_module, self._without(self.added_files)]
        other_modules = (
            program._on_module(path, sha256)  # noqa: SLF001  # the same class
            for path, sha256 in module_variants(Path(str(self.params["module_path"])))
            for program in programs
        )
        for variant in chain(same_module, other_modules):
            if variant.fingerprint == fingerprint:
                if omitted := sorted(modules - variant.files.keys()):
                    _log.warning(
                        "warning: the job resumes as it began, without %s;"
                        " to change that, choose a new output directory",
                        ", ".join(omitted),
                    )
                if variant.manifest.module_sha256 != self.manifest.module_sha256:
                    _log.warning(
                        "warning: the job resumes with the interpreter and dependencies"
                        " that it began with, and ignores any change of the requirements;"
                        " to use the current ones, choose a new output directory"
                    )
                return variant
        return self

    def _on_module(self, path: Path, sha256: str) -> Self:
        module = {"module_sha256": sha256}
        fields = object_field(self.params, "manifest") or {}
        params = {"module_path": str(path), "manifest": {**fields, **module}}
        return replace(
            self,
            params={**self.params, **params},
            manifest=self.manifest.model_copy(update=module),
        )

    def _without(self, names: frozenset[str]) -> Self:
        files = {name: data for name, data in self.files.items() if name not in names}
        paths = object_field(self.params, "files") or {}
        return replace(
            self,
            params={**self.params, "files": {name: paths[name] for name in files}},
            files=files,
            files_sha256=hashlib.sha256(pack(b"", files)).digest(),
        )

    def params_for(self, label: str) -> dict[str, object]:
        """Return `params` for the input named `label`."""
        params, env = {**self.params, "label": label}, self.manifest.env
        if len(env) < MAX_VARIABLES:
            # File names may contain surrogates, which JSON cannot carry to a module.
            name = label.encode(errors="replace").decode()[-MAX_ARGUMENT_CHARS:]
            fields = object_field(params, "manifest") or {}
            params["manifest"] = {**fields, "env": {INPUT_VARIABLE: name, **env}}
        return params

    @contextmanager
    def snapshot(self) -> Iterator[Self]:
        """Yield the program with temporary copies of its files, or raise `OutputError`.

        The node reads the files for each task, so a script that is edited during the
        job would otherwise mix into its outputs.
        """
        paths: dict[str, str] = {}
        with ExitStack() as stack:
            try:
                directory = stack.enter_context(
                    tempfile.TemporaryDirectory(prefix="zerostate-files-")
                )
                for number, (name, contents) in enumerate(self.files.items()):
                    path = Path(directory, str(number))
                    path.write_bytes(contents)
                    paths[name] = str(path)
            except OSError as exc:
                raise OutputError(f"cannot copy the job's files: {exc}").with_hint(
                    "set TMPDIR to a writable directory with free space"
                ) from exc
            yield replace(self, params={**self.params, "files": paths})
