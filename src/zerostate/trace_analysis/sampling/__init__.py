"""The inference of head sampling that spans do not record, from the range of their trace ids."""
