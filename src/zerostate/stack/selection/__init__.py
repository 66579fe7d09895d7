"""The selection of the stored spans that an analysis reads, within the limits of a request."""
