"""The job runner, which the CLI and the Python client share: it drives a running node."""
