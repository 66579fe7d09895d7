"""Holds: the rules that keep a harmless change, such as a nightly pause, from being reported."""
