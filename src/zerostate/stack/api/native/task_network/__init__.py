"""The endpoints of tasks, jobs and peers."""
