#!/usr/bin/env bash
# Runs Debian's rustc with the documented command. In Debian 12's Rust 1.63, the target
# wasm32-wasip1 is called wasm32-wasi, and `let ... else` is still a feature to be enabled.
[[ ! -d /usr/lib/rustlib/wasm32-wasip1 ]] || exec /usr/bin/rustc "$@"
RUSTC_BOOTSTRAP=1 exec /usr/bin/rustc '-Zcrate-attr=feature(let_else)' "${@/wasm32-wasip1/wasm32-wasi}"
