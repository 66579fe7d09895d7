"""The check of the table of private names against the installed releases.

canary.py [MODULE ...]     check these entries, or all that concern the newest releases
canary.py --requirements   print the packages that the latter needs, without versions
"""

# ruff: noqa: T201  # a script

import importlib
import sys
from importlib.metadata import version

from zerostate.telemetry.runtime.distributions import version_beside
from zerostate.telemetry.runtime.private_patches import (
    PATCHES,
    STANDARD_LIBRARY,
    obstacle,
)


def is_superseded(versions):
    """Return whether another entry takes over where `versions` ends."""
    return any(
        (other.versions.package, other.versions.oldest)
        == (versions.package, versions.below)
        for other in PATCHES.values()
    )


def requirements():
    packages = {patch.versions.package for patch in PATCHES.values()}
    # An instrumentation imports its library, which this extra installs.
    return [
        f"{name}[instruments]"
        if name.startswith("opentelemetry-instrumentation-")
        else name
        for name in sorted(packages - {STANDARD_LIBRARY.package})
    ]


def failure(name):
    """Return which project no longer fits the entry of the module `name`, or nothing."""
    versions, _, loss, _ = PATCHES[name]
    is_standard = versions is STANDARD_LIBRARY
    try:
        module = importlib.import_module(name)
    except Exception as error:  # noqa: BLE001  # reported with the project's name
        reason = f"{name} cannot be imported ({error!r})"
    else:
        reason = obstacle(module)
        if not is_standard and not version_beside(module, versions.package):
            reason = f"{name} does not belong to this package"
    if not reason:
        return ""
    release = sys.version.split()[0] if is_standard else version(versions.package)
    effect = loss or "a shortcut is lost"
    return f"{versions.package} {release} has changed: {reason}, so {effect}"


def main(arguments):
    if arguments == ["--requirements"]:
        print(*requirements(), sep="\n")
        return None
    names = arguments or [
        name for name, patch in PATCHES.items() if not is_superseded(patch.versions)
    ]
    if failures := list(filter(None, map(failure, names))):
        remedy = "Adapt the code, and its entry in runtime/private_patches.py."
        return "\n".join([*failures, remedy])
    print(f"{len(names)} modules have the expected private names")
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
