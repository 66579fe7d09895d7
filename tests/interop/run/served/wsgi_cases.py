"""WSGI applications that return each kind of body, and end in each way.

The path is ``/CASE/REQUEST``. A case in `BODIES` only supplies a response, so a framework
can send it too. A case in `PROTOCOLS` calls ``start_response`` itself.
"""

import copy
import io
import sys
from collections import deque
from pathlib import Path
from typing import NamedTuple
from wsgiref.util import FileWrapper

from .journal import writer

PARTS = (b"first part, ", b"second")
LENGTH = len(b"".join(PARTS))
TYPE = ("Content-Type", "text/plain")


class Response(NamedTuple):
    body: object
    length: int | None = None
    status: str = "200 OK"

    def headers(self):
        if self.length is None:
            return [TYPE]
        return [TYPE, ("Content-Length", str(self.length))]


def generate(note, parts=PARTS):
    """Yield `parts`, but raise those that are exceptions."""
    try:
        for part in parts:
            if isinstance(part, Exception):
                raise copy.copy(part)
            note("chunk")
            yield part
    except BaseException as error:
        note(f"got {type(error).__name__}")
        raise
    finally:
        note("finally")


def download(note):
    """Yield more than a connection buffers; some servers never notice a disconnect."""
    try:
        for _ in range(512):
            yield b"x" * 65536
    finally:
        note("end")


class Closing:
    def close(self):
        self.note("close")


class FailingClose:
    def close(self):
        self.note("close")
        raise LookupError("in close")


class Iterator:
    def __init__(self, note):
        self.note, self.parts = note, iter(PARTS)

    def __iter__(self):
        self.note("iter")
        return self

    def __next__(self):
        self.note("next")
        return next(self.parts)


class Iterable:
    def __init__(self, note, parts=PARTS, on_iter=lambda: None):
        self.note, self.parts, self.on_iter = note, parts, on_iter

    def __iter__(self):
        self.note("iter")
        self.on_iter()
        return iter(self.parts)


class Sized(Iterable):
    def __len__(self):
        self.note("len")
        return len(self.parts)


class Indexed:
    def __init__(self, note):
        self.note = note

    def __getitem__(self, index):
        self.note(f"item {index}")
        return PARTS[index]


class LazyList(list):
    def __iter__(self):
        return generate(self.note)


def mixed(mixin, base):
    return type(f"{mixin.__name__}{base.__name__}", (mixin, base), {})


def collection(note, base, mixin=Closing):
    body = mixed(mixin, base)(PARTS)
    body.note = note
    return body


def fail():
    raise LookupError("no such card")


def wrapped_file(note, environ, *, is_real=True, offset=0, subclass=False):
    path = Path(__file__).with_name("journal.py")
    base, source = (io.FileIO, path) if is_real else (io.BytesIO, path.read_bytes())

    class File(base):
        def close(self):
            if not self.closed:
                note("close")
            super().close()

    file = File(source)
    file.seek(offset)
    wrapper = environ.get("wsgi.file_wrapper", FileWrapper)
    if subclass and isinstance(wrapper, type):
        wrapper = type("Download", (wrapper,), {})
    return wrapper(file, 100)


def file_case(length=None, **options):
    return lambda note, environ: Response(
        wrapped_file(note, environ, **options), length
    )


def body_case(make, *arguments, **options):
    return lambda note, _: Response(make(note, *arguments), **options)


def constant(body, **options):
    return lambda *_: Response(body, **options)


FILE_LENGTH = Path(__file__).with_name("journal.py").stat().st_size
FAILURE = LookupError("no such row")

BODIES = {
    "list": constant(list(PARTS)),
    "tuple": constant(PARTS),
    "deque": constant(deque(PARTS)),
    "empty": constant([]),
    "one-chunk": constant([b"only"]),
    "empty-chunks": constant([b"", b"text", b""]),
    "closing-list": body_case(collection, list),
    "closing-tuple": body_case(collection, tuple),
    "closing-deque": body_case(collection, deque),
    "lazy-list": body_case(collection, LazyList),
    "generator": body_case(generate),
    "empty-generator": body_case(generate, ()),
    "generator-of-empty-chunks": body_case(generate, (b"", b"text", b"")),
    "iterator": body_case(Iterator),
    "closing-iterator": body_case(mixed(Closing, Iterator)),
    "iterable": body_case(Iterable),
    "closing-iterable": body_case(mixed(Closing, Iterable)),
    "sized": body_case(Sized),
    "sized-one-chunk": body_case(mixed(Closing, Sized), [b"only"]),
    "sized-empty": body_case(mixed(Closing, Sized), []),
    "indexed": body_case(Indexed),
    "bytes": constant(b"text"),
    "empty-bytes": constant(b""),
    "str": constant("text"),
    "none": constant(None),
    "list-of-str": constant(["text"]),
    "generator-of-str": body_case(generate, ["text"]),
    "file": file_case(),
    "file-with-length": file_case(FILE_LENGTH),
    "file-at-offset": file_case(offset=10),
    "file-at-offset-with-length": file_case(20, offset=10),
    "file-subclass": file_case(subclass=True),
    "buffer": file_case(is_real=False),
    "buffer-with-length": file_case(FILE_LENGTH, is_real=False),
    "buffer-at-offset": file_case(is_real=False, offset=10),
    "list-with-length": constant(list(PARTS), length=LENGTH),
    "list-above-length": constant(list(PARTS), length=LENGTH - 3),
    "list-below-length": constant(list(PARTS), length=LENGTH + 3),
    "generator-with-length": body_case(generate, length=LENGTH),
    "generator-above-length": body_case(generate, length=LENGTH - 3),
    "generator-below-length": body_case(generate, length=LENGTH + 3),
    "raise-before-start": lambda *_: fail(),
    "raise-in-iter": body_case(mixed(Closing, Iterable), PARTS, fail),
    "raise-before-chunk": body_case(generate, [FAILURE]),
    "raise-after-empty-chunk": body_case(generate, [b"", FAILURE]),
    "raise-in-stream": body_case(generate, [PARTS[0], FAILURE]),
    "raise-in-stream-with-length": body_case(
        generate, [PARTS[0], FAILURE], length=LENGTH
    ),
    "raise-in-close": body_case(mixed(FailingClose, Iterator)),
    "raise-in-close-of-list": body_case(collection, list, FailingClose),
    "status-204": constant([], status="204 No Content"),
    "status-204-generator": body_case(generate, (), status="204 No Content"),
    "status-304": constant([], status="304 Not Modified"),
    "status-404": body_case(generate, status="404 Not Found"),
    "status-503": body_case(generate, status="503 Service Unavailable"),
    "disconnect": body_case(download),
    "probe": constant([b"usable"], length=6),
}


def write_only(note, start):
    write = start("200 OK", [TYPE])
    for part in PARTS:
        write(part)
    return []


def write_and_generate(note, start):
    start("200 OK", [TYPE])(b"written, ")
    return generate(note)


def write_and_raise(note, start):
    start("200 OK", [TYPE])(b"written, ")
    fail()


def start_late(note, start):
    start("201 Created", [TYPE])
    yield from generate(note)


def start_in_iter(note, start):
    return mixed(Closing, Iterable)(note, PARTS, lambda: start("201 Created", [TYPE]))


def restart(start):
    try:
        fail()
    except LookupError:
        start("500 Internal Server Error", [TYPE], sys.exc_info())


def start_twice(note, start):
    start("200 OK", [TYPE])
    restart(start)
    return [b"sorry"]


def start_twice_after_chunk(note, start):
    start("200 OK", [TYPE])
    yield PARTS[0]
    try:
        restart(start)
    except BaseException as error:
        note(f"got {type(error).__name__}")
        raise


def start_twice_without_exception(note, start):
    start("200 OK", [TYPE])
    start("202 Accepted", [TYPE])
    return list(PARTS)


def starting(*arguments, **keywords):
    def case(note, start):
        start(*(each() if callable(each) else each for each in arguments), **keywords)
        return generate(note)

    return case


PROTOCOLS = {
    "write": write_only,
    "write-and-generate": write_and_generate,
    "write-and-raise": write_and_raise,
    "start-late": start_late,
    "start-in-iter": start_in_iter,
    "start-twice": start_twice,
    "start-twice-after-chunk": start_twice_after_chunk,
    "start-twice-without-exception": start_twice_without_exception,
    "start-never": lambda *_: list(PARTS),
    "start-never-generator": lambda note, _: generate(note),
    "keyword-headers": starting("200 OK", headers=[TYPE]),
    "keyword-response-headers": starting("200 OK", response_headers=[TYPE]),
    "keyword-status": starting(status="200 OK", headers=[TYPE]),
    "keyword-exc-info": starting("200 OK", [TYPE], exc_info=None),
    "tuple-headers": starting("200 OK", (TYPE,)),
    "generator-headers": starting("200 OK", lambda: (each for each in [TYPE])),
    "invalid-header": starting("200 OK", [TYPE, None]),
    "integer-header": starting("200 OK", [TYPE, ("Content-Length", LENGTH)]),
    "integer-status": starting(200, [TYPE]),
    "no-arguments": starting(),
}


def _route(environ):
    _, name, request = environ["PATH_INFO"].split("/")
    return name, writer(request)


def _response(environ):
    name, note = _route(environ)
    return BODIES[name](note, environ)


def bare():
    def application(environ, start_response):
        name, note = _route(environ)
        try:
            if name in PROTOCOLS:
                return PROTOCOLS[name](note, start_response)
            response = _response(environ)
            start_response(response.status, response.headers())
        except Exception as error:
            note(f"got {type(error).__name__}")
            raise
        return response.body

    return application


def flask():
    import flask  # only in the servers' environment

    application = flask.Flask("shop")

    @application.get("/<name>/<request>")
    def view(name, request):
        response = _response(flask.request.environ)
        # As in `send_file`, the server gets a file's wrapper itself.
        return flask.Response(
            response.body,
            response.status,
            response.headers(),
            direct_passthrough=name.startswith(("file", "buffer")),
        )

    return application


def django():
    from django import http  # only in the servers' environment
    from django.core.wsgi import get_wsgi_application

    from .django_project import configure

    def view(incoming, name, request):
        # Django wraps a file itself.
        unwrapped = {"wsgi.file_wrapper": lambda file, _: file}
        response = _response(incoming.environ | unwrapped)
        body, kind = response.body, http.StreamingHttpResponse
        if type(body) in {list, bytes, str}:
            kind = http.HttpResponse
        elif name.startswith(("file", "buffer")):
            kind = http.FileResponse
        status, headers = int(response.status[:3]), dict(response.headers())
        return kind(body, status=status, headers=headers)

    configure(view)
    return get_wsgi_application()
