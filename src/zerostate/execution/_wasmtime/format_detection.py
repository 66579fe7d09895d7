"""Recognises what was built for something else, and says how to build it for a task."""

import re
from typing import Final

_BUILD: Final = (
    "build it for WASI preview 1: target wasm32-wasip1 (Rust, C, C++), or GOOS=wasip1"
    " GOARCH=wasm (Go)"
)
_COMPONENT: Final = (
    f"a WebAssembly component, and tasks are plain modules; {_BUILD}. Or take the module"
    " out of it: wasm-tools component unbundle --module-dir DIR FILE"
)
_TEXT_BEGINS: Final = rb"(?>\s|;;[^\n]*+\n|\(;.*?;\))*+\((?:module|component)\b"

_FORMATS: Final = {
    rb"\Z": "an empty file",
    rb"\0asm..\x01\0": _COMPONENT,
    rb"\0asm": "WebAssembly of another version than 1",
    _TEXT_BEGINS: "WebAssembly's text format; translate it with: wat2wasm FILE",
    rb"\x7fELF": f"a program or library for Linux; {_BUILD}",
    rb"\xcf\xfa\xed\xfe": f"a program or library for macOS; {_BUILD}",
    rb"MZ": f"a program or library for Windows; {_BUILD}",
    rb"!<arch>\n": f"a library to link with; {_BUILD}",
    rb"#!": "a script, and tasks are compiled programs",
    rb"PK\x03\x04|\x1f\x8b|\x28\xb5\x2f\xfd": "compressed; unpack it first",
}
"""What a file is that begins so; the first that matches counts."""

_ORIGINS: Final = {
    r"gojs::|go::": f"it was built for JavaScript; {_BUILD}",
    r"wbg::|__wbindgen|.*_bg\.js::": f"wasm-bindgen made it for JavaScript; {_BUILD}",
    r"a::\w\w?\Z|env::(_?emscripten_|__syscall_|invoke_|__cxa_|\w+_js\Z)": (
        "Emscripten made it for JavaScript; build it with -sSTANDALONE_WASM"
    ),
    r"env::abort\Z": "if it is AssemblyScript, use @assemblyscript/wasi-shim",
    r"env::__(linear_memory|indirect_function_table|stack_pointer)\Z": (
        "it is an object file; link it first"
    ),
    r"wasi:\w": f"that is WASI preview 2; {_BUILD}",
    r"wasi_unstable::": f"that is older than WASI preview 1; {_BUILD}",
    r"wasi::thread|env::memory\Z": "if it uses threads, build it without",
}
"""What a module is that imports so, as ``module::name``."""


def described(data: bytes) -> str:
    """Return what `data` is, which does not begin as a module, and what to do about it."""
    for beginning, what in _FORMATS.items():
        if re.match(beginning, data, re.DOTALL):
            return f"this is {what}"
    return "a module starts with the bytes 00 61 73 6d 01 00 00 00"


def advice(module: str, name: str) -> str:
    """Return what to do about a module with an import that tasks do not have."""
    for imported, what in _ORIGINS.items():
        if re.match(imported, f"{module}::{name}"):
            return what
    return "tasks have the functions of WASI preview 1 only"
