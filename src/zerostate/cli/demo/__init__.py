"""``zerostate demo``: run a task on a local network and show its trace."""
