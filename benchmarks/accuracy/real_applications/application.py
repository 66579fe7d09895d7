"""The description of an application: how to run it, call it and break it."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

# Each recording has a private network namespace, so ports never conflict.
HOST = "127.0.0.1"
PROXY_PORT = 8080
DATABASE_PORT = 5432
CACHE_PORT = 6379
OTLP_PORT = 14318


@dataclass(frozen=True)
class Route:
    """A kind of request.

    In the path and the body, `$id` is a number from 1 to 50, `$word` is a common word,
    and `$unique` differs in every request.
    """

    weight: float
    path: str
    method: str = "GET"
    body: dict | list | str | None = None
    """A string is sent as a form, and anything else as JSON."""
    status: int = 200

    @property
    def name(self) -> str:
        return f"{self.method} {self.path}"


@dataclass(frozen=True)
class Edit:
    """A harmful change to one file of the site."""

    file: str
    old: str
    new: str
    reason: str
    """A pattern that matches a correct explanation."""
    description: str


@dataclass(frozen=True, kw_only=True)
class Application:
    """An installed package and our site, which configures and extends it.

    Commands run in a copy of the site. In commands and variables, `$port` is the port of
    the process and `$installation` is the directory of the installed packages.
    """

    name: str
    replaced_files: Mapping[str, str] = field(default_factory=dict)
    """New contents for files of the installation."""
    setup_commands: Sequence[str]
    web_command: str
    replicas: int = 1
    worker_command: str | None = None
    releases_restart_worker: bool = True
    queue_age_query: str | None = None
    """SQL that returns the age of the oldest waiting job in seconds."""
    jobs_query: str | None = None
    """SQL that returns each job's creation time, its duration from then, and whether it failed."""
    scheduler_command: str | None = None
    tracer_command: str | None = None
    """A replacement for `zerostate run`."""
    sampling_rate: float = 1
    """The share of traces that the proxy and each process sample."""
    variables: Mapping[str, str] = field(default_factory=dict)
    populate: Callable[[Callable[[Route], None]], None] | None = None
    """A function that creates content by passing requests to its argument."""
    health_path: str
    headers: Mapping[str, str]
    routes: Sequence[Route]
    requests_per_s: float = 1

    faults: Sequence[str]
    """The names of the applicable faults in `faults.FAULTS`."""
    busy_table: str
    column: tuple[str, str]
    """A table, and a column of it that several routes read."""
    expensive_route: Route
    expensive_route_pattern: str
    failing_edit: Edit | None = None
    slow_edit: Edit | None = None

    @property
    def source_dir(self) -> Path:
        return Path(__file__).parent / self.name

    @property
    def is_python(self) -> bool:
        return (self.source_dir / "requirements.txt").exists()

    @property
    def worker_name(self) -> str:
        return f"{self.name}-worker"
