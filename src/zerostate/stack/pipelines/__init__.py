"""Telemetry pipelines: receivers, processors and exporters.

Pipelines use the OpenTelemetry Collector's configuration format. Each component module
defines a settings dataclass whose fields are the configuration keys, and `components`
is the registry.
"""

from zerostate.stack.pipelines.config.configuration import DEFAULT as DEFAULT
from zerostate.stack.pipelines.config.configuration import (
    Configuration as Configuration,
)
from zerostate.stack.pipelines.config.configuration import (
    read_configuration as read_configuration,
)
from zerostate.stack.pipelines.config.loop_detection import refuse_loops as refuse_loops
from zerostate.stack.pipelines.runtime import Pipelines as Pipelines
from zerostate.stack.pipelines.stats import PipelineAccount as PipelineAccount
