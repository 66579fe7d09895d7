"""The transports of export requests: HTTP, gRPC, files and the console."""
