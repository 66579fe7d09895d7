"""Jaeger's HTTP APIs: v1, v3, Monitor and remote sampling."""
