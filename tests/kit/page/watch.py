"""Detection of console errors, uncaught exceptions and dialogs in browser tests."""

from dataclasses import dataclass, field

from playwright.sync_api import ConsoleMessage, Page


@dataclass
class Watch:
    """A recorder of console warnings, errors and dialogs on attached pages."""

    problems: list[str] = field(default_factory=list)

    def attach(self, page: Page) -> None:
        page.on("console", self._console)
        page.on("pageerror", lambda error: self.problems.append(f"error {error}"))
        page.on("dialog", self._dialog)

    def _console(self, message: ConsoleMessage) -> None:
        if message.type in {"error", "warning"}:
            # For a failed request, the location is its URL.
            url = message.location["url"]
            self.problems.append(f"console {message.type}: {message.text} ({url})")

    def _dialog(self, dialog) -> None:
        self.problems.append(f"dialog {dialog.message}")
        dialog.dismiss()
