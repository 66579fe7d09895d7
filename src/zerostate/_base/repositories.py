"""The web addresses of Git repositories and of ranges of their commits."""

import re
from typing import Final

MAX_URL_CHARS: Final = 500

SHORT_REVISION_CHARS: Final = 7
"""Git's default length of an abbreviated hash."""

_HASH: Final = re.compile(r"[0-9a-fA-F]{7,64}")

# No "@" may follow the host: an unescaped password would otherwise pass as host or path.
_PATH: Final = r"(?P<path>[\w~][\w.~%+/-]*)(?:[?#][^@]*)?"
_HTTP: Final = re.compile(
    rf"(?P<scheme>https?)://(?:[^/?#]*@)?(?P<host>[\w.-]+(?::\d+)?)/{_PATH}", re.ASCII
)
# A host without a dot is an alias in the user's settings, or a drive letter.
_SSH_HOST: Final = r"(?:[^/?#]*@)?(?:(?:alt)?ssh\.)?(?P<host>[\w-]+(?:\.[\w-]+)+)"
_SSH: Final = re.compile(
    rf"(?:ssh|git|git\+ssh)://{_SSH_HOST}(?::\d+)?/{_PATH}", re.ASCII
)
_SCP: Final = re.compile(rf"{_SSH_HOST}:/?{_PATH}", re.ASCII)


def web_url(remote: str) -> str:
    """Return the HTTP(S) address of a remote, without credentials, query or ``.git``.

    The result is empty for a local path, and for anything that is not plainly an address.
    """
    for pattern in (_HTTP, _SSH, _SCP) if len(remote) <= MAX_URL_CHARS else ():
        if match := pattern.fullmatch(remote):
            scheme = match.groupdict().get("scheme", "https")
            path = match["path"].rstrip("/").removesuffix(".git")
            return f"{scheme}://{match['host']}/{path}"
    return ""


def is_hash(revision: str) -> bool:
    return _HASH.fullmatch(revision) is not None


def short_revision(revision: str) -> str:
    return revision[:SHORT_REVISION_CHARS] if is_hash(revision) else revision


def compare_url(remote: str, older: str, newer: str) -> str:
    """Return the page of the commits between two hashes, or nothing if it is unknown."""
    url = web_url(remote)
    if not (url and is_hash(older) and is_hash(newer)):
        return ""
    host = url.split("/")[2].lower()
    if host == "bitbucket.org":
        return f"{url}/branches/compare/{newer}%0D{older}"
    # These have other routes, which the address for cloning does not determine.
    if "bitbucket" in host or host.endswith(("azure.com", "visualstudio.com")):
        return ""
    route = "-/compare" if "gitlab" in host else "compare"
    return f"{url}/{route}/{older}...{newer}"
