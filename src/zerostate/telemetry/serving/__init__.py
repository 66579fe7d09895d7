"""One server span for each request, with its route and the exception of a failure."""
