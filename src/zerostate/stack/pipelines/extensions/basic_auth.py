"""The ``basicauth`` extension, with user names and passwords for exporters or receivers."""

import base64
from dataclasses import dataclass, field
from pathlib import Path

from zerostate._base.settings_file import read_text
from zerostate.stack.pipelines.extensions.htpasswd import HtpasswdSettings


@dataclass(frozen=True, slots=True)
class ClientAuth:
    """The credentials. A file takes precedence over the inline value."""

    username: str = ""
    password: str = field(default="", repr=False)
    username_file: str = ""
    password_file: str = ""

    def __post_init__(self) -> None:
        if not (self.username or self.username_file):
            raise ValueError("username or username_file is required")
        if ":" in self.username:
            raise ValueError("username: must not contain a colon")


@dataclass(frozen=True, slots=True)
class BasicAuthSettings:
    """Either an exporter's credentials or a receiver's users."""

    client_auth: ClientAuth | None = None
    htpasswd: HtpasswdSettings | None = None

    def __post_init__(self) -> None:
        if bool(self.client_auth) == bool(self.htpasswd):
            raise ValueError("exactly one of client_auth and htpasswd is required")

    @property
    def files(self) -> list[Path]:
        auth = self.client_auth
        names = (auth.username_file, auth.password_file) if auth else ()
        return [Path(name) for name in names if name]

    def client_headers(self) -> dict[str, str]:
        """Return the header for an exporter, or raise `ConfigError` if a file is unreadable."""
        auth = self.client_auth
        assert auth is not None  # noqa: S101  # checked by the parser
        pair = ":".join(
            read_text(Path(name)).strip() if name else value
            for name, value in (
                (auth.username_file, auth.username),
                (auth.password_file, auth.password),
            )
        )
        return {"Authorization": f"Basic {base64.b64encode(pair.encode()).decode()}"}
