"""Decisions that operators make about errors and notifications, and their storage."""
