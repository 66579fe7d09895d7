"""Import of trace files in OTLP, Jaeger and Zipkin formats.

`read_trace_file` detects the format from the content and yields OTLP batches.
"""

from zerostate.stack.trace_files.compression import unpacked as unpacked
from zerostate.stack.trace_files.documents import Portion as Portion
from zerostate.stack.trace_files.reading import read_trace_file as read_trace_file
from zerostate.stack.trace_files.requests import requests_of as requests_of
from zerostate.stack.trace_files.timestamps import latest_time_ns as latest_time_ns
from zerostate.stack.trace_files.timestamps import shifted as shifted
