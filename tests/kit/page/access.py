"""Accessibility and layout assertions for browser tests."""

from functools import cache
from pathlib import Path
from typing import Any, Final

from playwright.sync_api import Page

from interop.npm_packages import install_locked

_PACKAGES: Final = Path(__file__).parents[2] / "interop" / "page"

_IS_LOADED: Final = "() => 'axe' in window"
_CHECK: Final = """rules => axe.run({
  ...(rules && { runOnly: rules }),
  // Skip reports for passing rules, and do not refetch style sheets.
  resultTypes: ["violations"],
  preload: false,
})"""


def accessible(page: Page) -> None:
    """Assert no axe-core violations in either theme, and no horizontal overflow.

    Only rendered content is checked, so wait for it first. One call per view is enough.
    """
    if not page.evaluate(_IS_LOADED):
        # The UI's Content Security Policy would block a script element.
        page.evaluate(_axe())
    page.emulate_media(color_scheme="dark")
    violations = page.evaluate(_CHECK, ["color-contrast"])["violations"]
    page.emulate_media(color_scheme="light")
    violations += page.evaluate(_CHECK)["violations"]
    assert not violations, "\n\n".join(map(_format_violation, violations))
    fits(page)


def fits(page: Page) -> None:
    """Assert that the page has no horizontal overflow."""
    excess_px = page.evaluate("() => document.documentElement.scrollWidth - innerWidth")
    assert excess_px <= 0, f"the page is {excess_px} px wider than its window"


@cache
def _axe() -> str:
    install_locked(_PACKAGES)
    return (_PACKAGES / "node_modules" / "axe-core" / "axe.min.js").read_text()


def _format_violation(violation: dict[str, Any]) -> str:
    targets = [
        f"{node['target']}: {node['failureSummary']}" for node in violation["nodes"][:5]
    ]
    return "\n".join([f"{violation['id']}: {violation['help']}", *targets])
