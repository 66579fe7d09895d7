"""The application that a server imports; APPLICATION names the function that creates it."""

import os
import pkgutil

app = pkgutil.resolve_name(os.environ["APPLICATION"])()
