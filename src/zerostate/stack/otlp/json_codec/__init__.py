"""Conversion of OTLP to and from JSON."""
