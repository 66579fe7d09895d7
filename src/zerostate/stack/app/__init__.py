"""Assembly of the stack process: listeners, receivers, store and APIs."""
