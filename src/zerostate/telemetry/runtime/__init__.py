"""Hooks into the interpreter and OpenTelemetry's runtime: imports, clocks, forks and versions."""
