"""Import hook that selects this library's configurator for ``opentelemetry-instrument``.

If several configurators are installed (such as ``opentelemetry-distro``), the command picks
the first in directory order, which is arbitrary. Before starting the application it imports
the ``opentelemetry_environment_variables`` entry points, so this module is registered there
to set a default. An explicit choice by the user takes precedence.
"""

import os

os.environ.setdefault("OTEL_PYTHON_CONFIGURATOR", "zerostate")
