"""One HTML document for every view of the page, and the files it loads."""

import hashlib
import re
from dataclasses import dataclass
from importlib import resources
from typing import Final

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import BaseRoute, Route

from zerostate.stack.ui.bundler import needed_by, one_script

CONTENT_SECURITY_POLICY: Final = (
    "default-src 'self'; base-uri 'none'; object-src 'none'; "
    "form-action 'self'; frame-ancestors 'none'"
)
"""What a browser may load or run on the page: files of this origin, nothing inline.

Spans are written by strangers. The page puts their text into text nodes only; should
that ever fail, this policy still keeps their markup from running (CSP level 3).
"""

_HEADERS: Final = {
    "Cache-Control": "no-cache",
    "Content-Security-Policy": CONTENT_SECURITY_POLICY,
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}

# Written out: the `mimetypes` module reads tables of the operating system, and a
# browser refuses a module script of the wrong type.
_MEDIA_TYPES: Final = {
    "css": "text/css; charset=utf-8",
    "html": "text/html; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}

_WHOLE_TRACE_ID: Final = re.compile("[0-9a-f]{32}")


@dataclass(frozen=True, slots=True)
class _Asset:
    """One file of the page, as it is sent."""

    body: bytes
    media_type: str
    etag: str

    def respond(self, request: Request, *, is_lasting: bool = False) -> Response:
        """Return the answer; with `is_lasting` browsers never ask for it again."""
        headers = {**_HEADERS, "ETag": self.etag}
        if is_lasting:
            headers["Cache-Control"] = "private, max-age=31536000, immutable"
        if request.headers.get("if-none-match") == self.etag:
            return Response(status_code=304, headers=headers)
        return Response(self.body, media_type=self.media_type, headers=headers)


_VIEWS: Final = (
    "/",
    "/search",
    "/trace/{trace_id}",
    "/compare",
    "/import",
    "/logs",
    "/services",
    "/service",
    "/tasks",
    "/task/{trace_id}",
    "/network",
    "/alerts",
    "/about",
)
"""Addresses of the page, which ``app.js`` tells apart."""

_STYLE: Final = re.compile(rb'<link rel="stylesheet" href="/static/([^"]+)">')
_STYLES: Final = b"styles.css"

_THEME: Final = "theme.js"
_FIRST_MODULE: Final = "app.js"
_SCRIPT: Final = "page.js"
_EARLY_MODULE: Final = "search/prefetch.js"
_EARLY_SCRIPT: Final = "early.js"


def ui_routes() -> list[BaseRoute]:
    """Return the routes of the page: every view, and the files under ``/static/``.

    The files are read from the package once, here, and kept in memory (about 1.5 MB):
    no request touches the disk, and no path in a URL ever becomes a path on disk.
    The document asks for the others at an address that changes with them, so that a browser
    keeps them, and yet has those of the new version after an upgrade. The document itself
    carries an ETag and ``Cache-Control: no-cache``. All styles are sent as one file, and all
    modules as one script, for each costs as much as it would alone. Only those that start a
    search come in a script before it.
    """
    assets = _load_assets()
    html = assets["index.html"].body
    styles = _STYLE.findall(html)
    bodies = [assets[name.decode()].body for name in styles]
    assets[_STYLES.decode()] = _asset(b"\n".join(bodies), "css")
    modules = {
        name: asset.body.decode()
        for name, asset in assets.items()
        if name.endswith(".js") and name != _THEME
    }
    early = needed_by(modules, _EARLY_MODULE)
    rest = {name: text for name, text in modules.items() if name not in early}
    assets[_EARLY_SCRIPT] = _asset(one_script(early, _EARLY_MODULE).encode(), "js")
    script = one_script(rest, _FIRST_MODULE, is_sequel=True)
    assets[_SCRIPT] = _asset(script.encode(), "js")
    version = _digest(*(one.etag.encode() for one in assets.values()))
    # The last link stands for all.
    html = html.replace(styles[-1], _STYLES)
    html = _STYLE.sub(lambda link: link[0] if link[1] == _STYLES else b"", html)
    html = html.replace(_FIRST_MODULE.encode(), _SCRIPT.encode())
    html = html.replace(_EARLY_MODULE.encode(), _EARLY_SCRIPT.encode())
    html = html.replace(b"/static/", f"/static/{version}/".encode())
    index = _asset(html, "html")
    needed = ", ".join(
        f"</static/{version}/{name}>; rel={how}"
        for name, how in (
            (_EARLY_SCRIPT, "preload; as=script"),
            # Before the large script, for nothing is drawn without them.
            (_STYLES.decode(), "preload; as=style"),
            (_THEME, "preload; as=script"),
            (_SCRIPT, "modulepreload"),
        )
    )

    async def page(request: Request) -> Response:
        response = index.respond(request)
        response.headers["Link"] = needed
        trace_id = request.path_params.get("trace_id", "").lower()
        if _WHOLE_TRACE_ID.fullmatch(trace_id) and "/trace/" in request.url.path:
            # Read while the page's own files load, which take as long.
            outline = f"</api/zs/traces/{trace_id}/outline>"
            response.headers["Link"] = (
                f"{outline}; rel=preload; as=fetch; crossorigin, {needed}"
            )
        return response

    async def static(request: Request) -> Response:
        name = request.path_params["name"]
        own = name.removeprefix(f"{version}/")
        asset = assets.get(own)
        if asset is None:
            return PlainTextResponse("no such file\n", 404, headers=_HEADERS)
        return asset.respond(request, is_lasting=own != name)

    return [
        *(Route(path, page) for path in _VIEWS),
        Route("/static/{name:path}", static, name="static"),
    ]


def _load_assets() -> dict[str, _Asset]:
    assets = {}
    folders = [("", resources.files(__package__).joinpath("static"))]
    for prefix, folder in folders:
        for entry in folder.iterdir():
            if entry.is_dir():
                folders.append((f"{prefix}{entry.name}/", entry))
                continue
            kind = entry.name.rpartition(".")[2]
            if kind in _MEDIA_TYPES:
                assets[prefix + entry.name] = _asset(entry.read_bytes(), kind)
    return assets


def _asset(body: bytes, kind: str) -> _Asset:
    return _Asset(body, _MEDIA_TYPES[kind], f'"{_digest(body)}"')


def _digest(*parts: bytes) -> str:
    return hashlib.sha256(b"".join(parts)).hexdigest()[:32]
