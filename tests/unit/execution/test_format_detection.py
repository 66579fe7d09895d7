"""Detection of files built for other targets."""

import pytest

from zerostate.execution._wasmtime.format_detection import describe_format, import_hint


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"", "an empty file"),
        (b"\0asm\x0d\0\x01\0...", "wasm-tools component unbundle"),
        (b"\0asm\x02\0\0\0", "version other than 1"),
        (b"(module)", "wat2wasm"),
        (b"\n  ;; (a comment)\n (; one\n more ;)(module $name", "wat2wasm"),
        (b"\x7fELF\x02\x01", "GOOS=wasip1 GOARCH=wasm"),
        (b"\xcf\xfa\xed\xfe", "macOS"),
        (b"MZ\x90\0", "Windows"),
        (b"!<arch>\nlib.rmeta", "a static library"),
        (b"#!/usr/bin/env python3\n", "a script"),
        (b"PK\x03\x04", "unpack it"),
        (b"(modules are nice)", "starts with the bytes 00 61 73 6d"),
        (b"anything else", "starts with the bytes 00 61 73 6d"),
    ],
)
def test_foreign_file_format_is_recognised(data, expected):
    assert expected in describe_format(data)


@pytest.mark.parametrize(
    "data", [b"(;;)" * 300_000, b"(;" * 300_000, b";;\n" * 300_000, b" " * 900_000]
)
def test_text_format_detection_does_not_backtrack(data):
    # With quadratic backtracking, this would time out.
    assert "starts with the bytes" in describe_format(data)


@pytest.mark.parametrize(
    ("module", "name", "expected"),
    [
        ("gojs", "runtime.wasmWrite", "GOOS=wasip1 GOARCH=wasm"),
        ("env", "emscripten_resize_heap", "-sSTANDALONE_WASM"),
        ("env", "__syscall_openat", "-sSTANDALONE_WASM"),
        ("env", "_tzset_js", "-sSTANDALONE_WASM"),
        ("a", "b", "-sSTANDALONE_WASM"),
        ("__wbindgen_placeholder__", "__wbindgen_throw", "wasm-bindgen"),
        ("./app_bg.js", "__wbg_log", "wasm-bindgen"),
        ("env", "abort", "AssemblyScript"),
        ("env", "__linear_memory", "link it first"),
        ("wasi:cli/environment@0.2.0", "get-environment", "WASI preview 2"),
        ("wasi_unstable", "fd_write", "older than WASI preview 1"),
        ("wasi", "thread-spawn", "threads"),
        ("env", "print", "only WASI preview 1"),
        ("wasi_snapshot_preview1", "sock_open", "only WASI preview 1"),
    ],
)
def test_import_hint_identifies_toolchain(module, name, expected):
    assert expected in import_hint(module, name)
