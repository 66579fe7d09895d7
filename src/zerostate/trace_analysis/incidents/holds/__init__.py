"""Holds: the rules against false alarms, each with a prediction and a limit."""
