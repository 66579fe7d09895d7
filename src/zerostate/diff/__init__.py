"""The comparison of two recorded runs, under the policy of a project."""
