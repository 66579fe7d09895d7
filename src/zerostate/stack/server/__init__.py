"""HTTP server infrastructure: sockets, connection limits and ASGI middleware."""
