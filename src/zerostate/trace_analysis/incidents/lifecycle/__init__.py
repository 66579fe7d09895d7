"""Lifecycle: the assembly of episodes into incidents with a lasting id and stored transitions."""
