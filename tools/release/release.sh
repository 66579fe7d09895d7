#!/usr/bin/env bash
# Builds the wheel, the source distribution and a software bill of materials (SBOM) into
# dist/.
set -euo pipefail
cd "$(dirname "$0")/../.."

rm -rf dist
.venv/bin/python -m build --no-isolation --outdir dist . >/dev/null

# Use a separate environment, so that the packages in .venv do not change.
tool=build/release
.venv/bin/python -m venv --clear "$tool"
"$tool/bin/python" -m pip --disable-pip-version-check install --quiet \
    --require-hashes --requirement requirements/release.lock
# The warning is about the lock file having no dependency graph.
"$tool/bin/python" -W ignore::UserWarning -m cyclonedx_py requirements --pyproject pyproject.toml \
    --output-reproducible --output-file dist/zerostate.cdx.json requirements/runtime.lock
ls -l dist
