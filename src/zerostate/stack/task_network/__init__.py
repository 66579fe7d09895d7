"""Tasks, jobs and peers of the task network, reconstructed from their stored spans."""
