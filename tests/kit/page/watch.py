"""Detection of console errors, uncaught exceptions and dialogs in browser tests."""

from dataclasses import dataclass, field

from playwright.sync_api import Page


@dataclass
class Watch:
    """A recorder of console warnings, errors and dialogs on attached pages."""

    problems: list[str] = field(default_factory=list)

    def attach(self, page: Page) -> None:
        page.on("console", lambda m: self._console(m.type, m.text))
        page.on("pageerror", lambda error: self.problems.append(f"error {error}"))
        page.on("dialog", self._dialog)

    def _console(self, kind: str, text: str) -> None:
        if kind in {"error", "warning"}:
            self.problems.append(f"console {kind}: {text}")

    def _dialog(self, dialog) -> None:
        self.problems.append(f"dialog {dialog.message}")
        dialog.dismiss()
