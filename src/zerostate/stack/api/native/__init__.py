"""The native HTTP API under ``/api/zs``, used by the web UI and the CLI."""
