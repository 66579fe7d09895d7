"""Impact: the requests behind a detected change, and the time and failures that it cost them."""
