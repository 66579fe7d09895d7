"""The recognition of secrets, shared by the telemetry library and the stack."""
