# Spans record the source files of crates, which would otherwise name Cargo's cache.
cargo tree --quiet > /dev/null  # Unpacks the crates.
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    export RUSTFLAGS="$RUSTFLAGS --remap-path-prefix=$sources=/crates"
done
cargo build --quiet
