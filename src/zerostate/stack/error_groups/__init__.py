"""Error groups: the origins of failures, their history and their triage."""
