#!/usr/bin/env bash
# Resolves requirements/dev.lock from pyproject.toml, with hashes and without URLs, derives
# requirements/runtime.lock and requirements/stack.lock from it, and updates the newest
# versions that the library is tested with and the wheels for macOS and Windows. Takes
# several minutes, because the resolver downloads packages to read their metadata.
set -euo pipefail
cd "$(dirname "$0")/../.."

# pip-compile reports a conflict between the two pins of google-re2, despite their markers.
.venv/bin/uv pip compile --quiet --all-extras --generate-hashes --no-header \
    --python .venv/bin/python --output-file requirements/dev.lock pyproject.toml

# Tools for `make setup`, `make docs-site` and `make release`. A new major version may change their options.
for tool in installer=uv site=zensical release="cyclonedx-bom<8"; do
    echo "${tool#*=}" | .venv/bin/pip-compile --quiet --generate-hashes --upgrade --no-annotate \
        --strip-extras --no-emit-index-url --no-emit-trusted-host --no-emit-options --no-header \
        --output-file "requirements/${tool%%=*}.lock" -
done

.venv/bin/python -m pip install --quiet --require-hashes --requirement requirements/dev.lock
.venv/bin/python tools/environment/derive_runtime_lock.py
.venv/bin/python tools/environment/lock_versions.py
.venv/bin/python tools/environment/lock_platforms.py
