"""Modules that are added to the sandbox's standard library, under their file names."""
