import re
from importlib import resources
from pathlib import Path
from urllib.parse import urljoin

import httpx
import pytest
from starlette.applications import Starlette

from zerostate.stack.ui import ui_routes

STATIC = Path(str(resources.files("zerostate.stack.ui"))) / "static"


def client() -> httpx.AsyncClient:
    transport = httpx.ASGITransport(app=Starlette(routes=ui_routes()))
    return httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:16686")


async def test_all_views_serve_same_document() -> None:
    async with client() as http:
        bodies = {
            (await http.get(path)).text
            for path in ("/", "/search?service=a", "/trace/0af7651916cd43dd?span=b7")
        }
    assert len(bodies) == 1
    assert "<!doctype html>" in bodies.pop()


async def test_referenced_assets_are_served_with_media_type() -> None:
    types = {"css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
    async with client() as http:
        html = (await http.get("/")).text
        paths = re.findall(r'(?:src|href)="(/static/[^"]+)"', html)
        assert {path.rpartition(".")[2] for path in paths} == set(types)
        for path in paths:
            response = await http.get(path)
            assert response.status_code == 200, path
            expected = types[path.rpartition(".")[2]]
            assert response.headers["content-type"].startswith(expected)


async def test_stylesheets_are_concatenated() -> None:
    source = STATIC.joinpath("index.html").read_text()
    async with client() as http:
        [path] = re.findall(r'"(/static/[^"]+\.css)"', (await http.get("/")).text)
        styles = (await http.get(path)).text
    names = re.findall(r'"/static/([^"]+\.css)"', source)
    assert len(names) > 5
    assert styles == "\n".join(STATIC.joinpath(name).read_text() for name in names)


async def test_all_imported_modules_are_served() -> None:
    seen: set[str] = set()
    todo = ["/static/app.js"]
    async with client() as http:
        while todo:
            path = todo.pop()
            if path in seen:
                continue
            seen.add(path)
            response = await http.get(path)
            assert response.status_code == 200, path
            if "/vendor/" in path:
                continue
            # Imports in JSDoc comments are only used by the type checker.
            imports = re.findall(
                r'(?:^import [^;]* from |import\()"(\.[^"]+)"',
                response.text,
                re.MULTILINE,
            )
            todo += [urljoin(path, name) for name in imports]
    assert {"/static/base/dom.js", "/static/trace/timeline.js"} <= seen


async def test_every_client_route_has_server_route() -> None:
    views = STATIC.joinpath("app.js").read_text()
    patterns = re.findall(
        r'^  \[/\^(.+?)\$/, .*import\("\.(.+)"\)', views, re.MULTILINE
    )
    assert len(patterns) > 5
    async with client() as http:
        for pattern, module in patterns:
            path = pattern.replace("\\/", "/").replace("[^/]*", "0af7651916cd43dd")
            response = await http.get(path)
            assert response.status_code == 200, path
            assert STATIC.joinpath(module.removeprefix("/")).is_file()


async def test_each_module_is_in_exactly_one_bundle() -> None:
    async with client() as http:
        response = await http.get("/trace/0af7651916cd43dd")
        [path] = re.findall(r"<([^>]+)>; rel=modulepreload", response.headers["link"])
        assert f'<script type="module" src="{path}"></script>' in response.text
        script = await http.get(path)
        early = await http.get(path.replace("page.js", "early.js"))
    assert f'<script src="{early.url.path}"></script>' in response.text
    assert "immutable" in script.headers["cache-control"]
    assert "immutable" in early.headers["cache-control"]
    # The early bundle blocks every view, so it must be small.
    assert len(early.content) < len(script.content) / 10
    both = early.text + script.text
    for module in STATIC.rglob("*.js"):
        name = module.relative_to(STATIC).as_posix()
        assert both.count(f'\n"{name}"() {{\n') == (name != "theme.js"), name


async def test_versioned_assets_are_immutable() -> None:
    async with client() as http:
        html = (await http.get("/")).text
        [script] = re.findall(r'src="(/static/[^"]+/page.js)"', html)
        versioned = await http.get(script)
        changed = await http.get(script.replace("/page.js", "0/page.js"))
        unversioned = await http.get("/static/page.js")
    assert "immutable" in versioned.headers["cache-control"]
    assert versioned.content == unversioned.content
    assert changed.status_code == 404
    assert unversioned.headers["cache-control"] == "no-cache"


@pytest.mark.threat("scripting")
async def test_responses_have_security_headers() -> None:
    async with client() as http:
        for path in ("/", "/static/app.js", "/static/nothing.js"):
            headers = (await http.get(path)).headers
            assert headers["content-security-policy"].startswith("default-src 'self'")
            assert "unsafe" not in headers["content-security-policy"]
            assert headers["x-content-type-options"] == "nosniff"
            assert headers["cache-control"] == "no-cache"


@pytest.mark.threat("scripting")
async def test_document_has_no_inline_scripts_or_styles() -> None:
    async with client() as http:
        html = (await http.get("/")).text
    assert "<style" not in html
    assert not re.search(r"\sstyle=|\son\w+=", html)
    assert all(not body.strip() for body in re.findall(r"<script[^>]*>(.*?)</", html))


async def test_matching_etag_returns_304() -> None:
    async with client() as http:
        first = await http.get("/static/app.js")
        etag = {"if-none-match": first.headers["etag"]}
        second = await http.get("/static/app.js", headers=etag)
    assert second.status_code == 304
    assert second.content == b""


async def test_path_traversal_is_404() -> None:
    async with client() as http:
        for path in ("/static/..%2f__init__.py", "/static/%2e%2e/guard.py", "/static/"):
            assert (await http.get(path)).status_code == 404


async def test_trace_view_preloads_outline() -> None:
    full_id = "0af7651916cd43dd8448eb211c80319c"
    async with client() as http:
        links = {
            path: (await http.get(path)).headers.get("link", "")
            for path in (
                f"/trace/{full_id}",
                "/trace/0af7",
                "/trace/%3Ca%3E",
                "/search",
            )
        }
    preloading = [path for path, link in links.items() if "</api/" in link]
    assert preloading == [f"/trace/{full_id}"]
    assert f"</api/zs/traces/{full_id}/outline>; rel=preload" in links[preloading[0]]
