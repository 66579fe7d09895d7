"""Authentication and TLS for the stack's listeners."""
