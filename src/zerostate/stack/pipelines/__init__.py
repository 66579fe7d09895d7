"""What happens to spans between the receivers and where they go.

Configured by the OpenTelemetry Collector's file. A component's module has its settings as a
dataclass, whose fields are the keys of the file; `components` lists them all.
"""

from zerostate.stack.pipelines.configuration import DEFAULT as DEFAULT
from zerostate.stack.pipelines.configuration import Configuration as Configuration
from zerostate.stack.pipelines.configuration import (
    parse_configuration as parse_configuration,
)
from zerostate.stack.pipelines.configuration import (
    read_configuration as read_configuration,
)
from zerostate.stack.pipelines.loop_detection import refuse_loops as refuse_loops
from zerostate.stack.pipelines.runtime import Pipelines as Pipelines
from zerostate.stack.pipelines.stats import PipelineAccount as PipelineAccount
