"""The ``tail_sampling`` processor, which keeps or drops traces once they are complete."""

from zerostate.stack.pipelines.processors.tail_sampling.processor import (
    TailSampling as TailSampling,
)
from zerostate.stack.pipelines.processors.tail_sampling.settings import (
    TailSamplingSettings as TailSamplingSettings,
)
