"""Tasks of the peer network: their traces, told and judged.

Imported when somebody first asks about a task: most stacks never see one, and checking
signatures needs libraries that nothing else does.
"""
