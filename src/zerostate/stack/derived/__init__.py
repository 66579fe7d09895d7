"""What all derived data shares: the change feed, the scheduler and the database."""
