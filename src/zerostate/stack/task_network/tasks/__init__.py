"""Summaries, timelines and verification results of peer network tasks.

Imported lazily: most stacks never see a task, and signature verification needs
libraries that nothing else in the stack uses.
"""
