"""Findings across traces: what makes some requests of an operation slow."""
