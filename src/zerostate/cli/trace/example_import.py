"""The marking of the bundled recording as example data."""

from dataclasses import replace

from zerostate.stack.otlp import Attributes, decode_protobuf
from zerostate.stack.otlp.attribute_changes import edit_resources
from zerostate.stack.trace_files import Portion
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT
from zerostate.trace_analysis.reading.service_names import ENVIRONMENT_KEYS


def as_example(portion: Portion) -> Portion:
    """Return `portion` with all of its resources in the example's environment."""
    traces = edit_resources(portion.batch.payload, "traces", _marked)
    return replace(
        portion,
        batch=decode_protobuf(traces).batch,
        logs=edit_resources(portion.logs, "logs", _marked),
        metrics=edit_resources(portion.metrics, "metrics", _marked),
    )


def _marked(attributes: Attributes) -> Attributes:
    others = (pair for pair in attributes if pair[0] not in ENVIRONMENT_KEYS)
    return (*others, (ENVIRONMENT_KEYS[0], EXAMPLE_ENVIRONMENT))
