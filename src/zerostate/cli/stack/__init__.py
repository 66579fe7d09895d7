"""Commands that run, maintain and query a tracing stack."""
