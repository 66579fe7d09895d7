"""The events that an application observes, which it reports through a named pipe."""

import functools
import os


@functools.cache
def _pipe():
    return os.open(os.environ["JOURNAL"], os.O_WRONLY)


def writer(request):
    """Return the function that records an event of `request`."""

    def note(event):
        os.write(_pipe(), f"{request} {event}\n".encode())

    return note
