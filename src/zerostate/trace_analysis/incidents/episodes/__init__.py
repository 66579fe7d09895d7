"""Episodes: the stored explanation of one occurrence of a fault."""
