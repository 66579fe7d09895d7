"""Packaging of a Python script's dependencies into a pre-initialised interpreter."""
