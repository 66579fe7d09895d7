"""Traces in files, as tracing systems and people save them.

`read_trace_file` recognises the format by content and hands on OTLP.
"""

from zerostate.stack.trace_files.compression import unpacked as unpacked
from zerostate.stack.trace_files.documents import Portion as Portion
from zerostate.stack.trace_files.reading import read_trace_file as read_trace_file
from zerostate.stack.trace_files.requests import requests_of as requests_of
