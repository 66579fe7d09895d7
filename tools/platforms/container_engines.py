"""Docker and buildah behind one interface, for tools/platforms/test_container.py."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
DOCKERFILE: Final = ROOT / "deployments/Dockerfile"
TARGETS: Final = ("stack", "full")
USER_ID: Final = 10001

STACK_NAME: Final = "zerostate"
"""The name by which other containers reach the stack, as in the Compose file."""

STOP_TIMEOUT_S: Final = 30
"""Three times the stack's own deadline."""

ISOLATE: Final = ("unshare", "--mount-proc", "--pid", "--fork", "--kill-child")
"""Runs a command so that its processes and mounts end with it."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """The options of a `docker run`."""

    arguments: Sequence[str] = ()
    variables: Mapping[str, str] = field(default_factory=dict)
    mounts: Mapping[Path, str] = field(default_factory=dict)
    on_host_network: bool = False


@dataclass(frozen=True, kw_only=True)
class Container:
    """A running container."""

    address: Callable[[int], str]
    """Returns the ``host:port`` at which the host reaches a port."""

    execute: Callable[[Sequence[str]], str]
    """Runs a command in the container, and returns its output."""

    sibling: Callable[[Sequence[str]], str]
    """Runs a command in another container on its network, and returns its output."""

    is_healthy: Callable[[], bool]
    log: Callable[[], str]


def output(*command: str | Path) -> str:
    """Run a command, and return its standard output."""
    return subprocess.check_output(command, text=True, cwd=ROOT).strip()


def run(*command: str | Path) -> None:
    """Run a command, and show its output."""
    subprocess.run(command, check=True, cwd=ROOT)


def succeeds(*command: str | Path) -> bool:
    """Run a command silently, and return whether it exists and exits with 0."""
    if shutil.which(command[0]) is None:
        return False
    return not subprocess.run(command, capture_output=True, check=False).returncode


def _image(target: str) -> str:
    return f"localhost/zerostate-test:{target}"


def _build_options(target: str) -> list[str]:
    # The full image is built without --target, to verify that it is the default.
    chosen = [] if target == "full" else ["--target", target]
    return [*chosen, "--file", str(DOCKERFILE), "--tag", _image(target), "."]


def _run_options(options: Options) -> list[str]:
    return [
        *(f"--env={name}={value}" for name, value in options.variables.items()),
        *(f"--volume={path}:{target}:ro" for path, target in options.mounts.items()),
    ]


class Docker:
    """A Docker engine. The images remain in it, as a cache for the next run."""

    name: Final = f"zerostate-test-{os.getpid()}"

    def build(self) -> None:
        for target in TARGETS:
            run("docker", "build", *_build_options(target))

    @contextmanager
    def start(self, target: str, options: Options) -> Iterator[Container]:
        with ExitStack() as cleanup:
            network = ["--network=host"]
            if not options.on_host_network:
                output("docker", "network", "create", self.name)
                cleanup.callback(output, "docker", "network", "rm", self.name)
                network = [f"--network={self.name}", f"--network-alias={STACK_NAME}"]
                network += [f"--publish=127.0.0.1::{port}" for port in (4318, 16686)]
            cleanup.callback(succeeds, "docker", "rm", "--force", "-v", self.name)
            output(
                *("docker", "run", "--detach", f"--name={self.name}", *network),
                *(*_run_options(options), _image(target), *options.arguments),
            )
            yield self._container(self.name, self.name, target)
            output("docker", "stop", "-t", str(STOP_TIMEOUT_S), self.name)
            _require_clean_exit(int(self._state(self.name, "ExitCode")))

    @contextmanager
    def compose(self) -> Iterator[Container]:
        """Start the Compose file, in a project of its own so that no user's volume is removed."""
        file = "deployments/zerostate.yml"
        compose = ("docker", "compose", "-p", self.name, "-f", file)
        try:
            run(*compose, "up", "--build", "--detach")
            container = output(*compose, "ps", "--quiet", STACK_NAME)
            yield self._container(container, f"{self.name}_default", "stack")
        finally:
            run(*compose, "down", "--volumes")

    def _container(self, name: str, network: str, target: str) -> Container:
        sibling = ("docker", "run", "--rm", f"--network={network}")
        return Container(
            address=lambda port: output("docker", "port", name, f"{port}/tcp"),
            execute=lambda command: output("docker", "exec", name, *command),
            sibling=lambda command: output(
                *sibling, f"--entrypoint={command[0]}", _image(target), *command[1:]
            ),
            is_healthy=lambda: self._state(name, "Health.Status") == "healthy",
            log=lambda: subprocess.check_output(
                ("docker", "logs", name), stderr=subprocess.STDOUT, text=True
            ),
        )

    def _state(self, name: str, key: str) -> str:
        return output("docker", "inspect", "--format", f"{{{{.State.{key}}}}}", name)


class Buildah:
    """Buildah, with a local Debian system as the base image and a bridge as the network."""

    _ADDRESSES: Final = {STACK_NAME: "192.0.2.2", "sibling": "192.0.2.3"}
    _BASE: Final = ROOT / "build/container-base.tar"

    def __init__(self, directory: Path) -> None:
        """Keep all images and containers in `directory`."""
        self._directory = directory
        self._buildah = (
            *("env", f"TMPDIR={directory}", "buildah"),
            *(f"--root={directory}/images", f"--runroot={directory}/run"),
        )

    def build(self) -> None:
        buildah = (*ISOLATE, *self._buildah)
        [base] = re.findall(r"^FROM (\S+:\S+)", DOCKERFILE.read_text(), re.MULTILINE)
        if not self._BASE.exists():
            self._bootstrap()
        container = output(*buildah, "from", "--pull=never", "scratch")
        output(*buildah, "add", container, self._BASE, "/")
        settings = ["--env=PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]
        if bundle := os.environ.get("PIP_CERT"):
            output(*buildah, "copy", container, bundle, "/etc/pip-ca.pem")
            settings.append("--env=PIP_CERT=/etc/pip-ca.pem")
        run(*buildah, "config", *settings, container)
        # The OCI format has no health check.
        output(*buildah, "commit", "--format=docker", "--rm", container, base)
        for target in TARGETS:
            run(
                *(*buildah, "bud", "--pull=never", "--isolation=chroot", "--layers"),
                *("--format=docker", f"--ignorefile={DOCKERFILE}.dockerignore"),
                *_build_options(target),
            )

    def _bootstrap(self) -> None:
        with tempfile.TemporaryDirectory(dir=self._directory) as name:
            system = Path(name)
            system.chmod(0o755)
            packages = "--include=python3,python3-venv,python3-dev,ca-certificates"
            run(
                *ISOLATE, "debootstrap", "--variant=minbase", packages, "bookworm", name
            )
            (system / "usr/local/bin/python").symlink_to("/usr/bin/python3")
            self._BASE.parent.mkdir(exist_ok=True)
            partial = self._BASE.with_suffix(".partial")
            run("tar", "--create", "--file", partial, "--directory", system, ".")
            partial.replace(self._BASE)

    def create_network(self) -> None:
        """Make this process a container host. It needs new network and mount namespaces."""
        # The names of the namespaces then disappear with the process.
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        commands = [
            "link set lo up",
            "link add docker0 up type bridge",
            "address add 192.0.2.1/24 dev docker0",
        ]
        for name, address in self._ADDRESSES.items():
            commands += [
                f"netns add {name}",
                f"link add {name} type veth peer name eth0 netns {name}",
                f"link set dev {name} master docker0 up",
                f"-n {name} address add {address}/24 dev eth0",
                f"-n {name} link set eth0 up",
                f"-n {name} link set lo up",
            ]
        for command in commands:
            run("ip", *command.split())

    @contextmanager
    def start(self, target: str, options: Options) -> Iterator[Container]:
        image = output(*self._buildah, "inspect", "--type=image", _image(target))
        config = json.loads(image)["Docker"]["config"]
        network = None if options.on_host_network else STACK_NAME
        # `buildah run` applies the image's user and variables, but not its entry point.
        command = [*config["Entrypoint"], *(options.arguments or config["Cmd"])]
        log = self._directory / "log"
        with log.open("w") as file:
            launcher = subprocess.Popen(
                [*self._run(target, network, options), *command],
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
            )

        def enter(command: Sequence[str]) -> list[str]:
            return [
                *(
                    "nsenter",
                    f"--target={_main_process(launcher.pid)}",
                    "--net",
                    "--pid",
                ),
                *(
                    "--mount",
                    "--root",
                    "--wd",
                    f"--setuid={USER_ID}",
                    f"--setgid={USER_ID}",
                ),
                *("/usr/bin/env", "-i", *config["Env"], *command),
            ]

        def is_healthy() -> bool:
            with suppress(ProcessLookupError):
                return succeeds(*enter(config["Healthcheck"]["Test"][1:]))
            return False

        try:
            yield Container(
                address=lambda port: f"{self._ADDRESSES[STACK_NAME]}:{port}",
                execute=lambda command: output(*enter(command)),
                sibling=lambda command: output(
                    *self._run(target, "sibling", Options()), *command
                ),
                is_healthy=is_healthy,
                log=log.read_text,
            )
            os.kill(_main_process(launcher.pid), signal.SIGTERM)
            _require_clean_exit(launcher.wait(STOP_TIMEOUT_S))
        finally:
            launcher.kill()
            launcher.wait()

    def _run(self, target: str, network: str | None, options: Options) -> list[str]:
        host = f"--add-host={STACK_NAME}:{self._ADDRESSES[STACK_NAME]}"
        container = output(*self._buildah, "from", "--pull=never", host, _image(target))
        return [
            *(["nsenter", f"--net=/run/netns/{network}"] if network else []),
            *(*ISOLATE, *self._buildah, "run", "--isolation=chroot"),
            *(*_run_options(options), container, "--"),
        ]


def _main_process(launcher: int) -> int:
    """Return the first descendant of `launcher` that is the image's program."""
    processes = [launcher]
    for pid in processes:
        with suppress(OSError):
            if Path(f"/proc/{pid}/cmdline").read_bytes().startswith(b"/opt/zerostate/"):
                return pid
            for children in Path(f"/proc/{pid}/task").glob("*/children"):
                processes.extend(map(int, children.read_text().split()))
    raise ProcessLookupError("the container's command is not running")


def _require_clean_exit(status: int) -> None:
    if status:
        raise SystemExit(f"the container exited with {status} after SIGTERM")
