"""Detection of files built for other targets, with hints on how to rebuild them."""

import re
from typing import Final

_BUILD_HINT: Final = (
    "build it for WASI preview 1: target wasm32-wasip1 (Rust, C, C++), or GOOS=wasip1"
    " GOARCH=wasm (Go)"
)
_COMPONENT: Final = (
    f"a WebAssembly component, but a task must be a core module; {_BUILD_HINT}, or extract the module"
    " with: wasm-tools component unbundle --module-dir DIR FILE"
)
_TEXT_FORMAT: Final = rb"(?>\s|;;[^\n]*+\n|\(;.*?;\))*+\((?:module|component)\b"

_FORMATS: Final = {
    rb"\Z": "an empty file",
    rb"\0asm..\x01\0": _COMPONENT,
    rb"\0asm": "a WebAssembly version other than 1",
    _TEXT_FORMAT: "the WebAssembly text format; convert it with: wat2wasm FILE",
    rb"\x7fELF": f"a program or library for Linux; {_BUILD_HINT}",
    rb"\xcf\xfa\xed\xfe": f"a program or library for macOS; {_BUILD_HINT}",
    rb"MZ": f"a program or library for Windows; {_BUILD_HINT}",
    rb"!<arch>\n": f"a static library; {_BUILD_HINT}",
    rb"#!": "a script, but a task must be a compiled program",
    rb"PK\x03\x04|\x1f\x8b|\x28\xb5\x2f\xfd": "compressed; unpack it first",
}
"""Descriptions by file signature; the first match wins."""

_IMPORT_HINTS: Final = {
    r"gojs::|go::": f"it was built for JavaScript; {_BUILD_HINT}",
    r"wbg::|__wbindgen|.*_bg\.js::": f"wasm-bindgen built it for JavaScript; {_BUILD_HINT}",
    r"a::\w\w?\Z|env::(_?emscripten_|__syscall_|invoke_|__cxa_|\w+_js\Z)": (
        "Emscripten built it for JavaScript; build it with -sSTANDALONE_WASM"
    ),
    r"env::abort\Z": "if it is AssemblyScript, use @assemblyscript/wasi-shim",
    r"env::__(linear_memory|indirect_function_table|stack_pointer)\Z": (
        "it is an object file; link it first"
    ),
    r"wasi:\w": f"WASI preview 2 is not supported; {_BUILD_HINT}",
    r"wasi_unstable::": f"versions older than WASI preview 1 are not supported; {_BUILD_HINT}",
    r"wasi::thread|env::memory\Z": "if it uses threads, rebuild it without them",
}
"""Hints by import pattern, matched against ``module::name``."""


def describe_format(data: bytes) -> str:
    """Describe a file that lacks the module preamble, and suggest a remedy."""
    for pattern, description in _FORMATS.items():
        if re.match(pattern, data, re.DOTALL):
            return f"this is {description}"
    return "a module starts with the bytes 00 61 73 6d 01 00 00 00"


def import_hint(module: str, name: str) -> str:
    """Suggest a remedy for an unsupported import."""
    for pattern, hint in _IMPORT_HINTS.items():
        if re.match(pattern, f"{module}::{name}"):
            return hint
    return "tasks may import only WASI preview 1 functions"
