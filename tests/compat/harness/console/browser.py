"""Headless Chromium, driven by Playwright."""

import contextlib
import importlib
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .. import python
from ..process import Failure, check

PACKAGES = ("playwright==1.66.1", "greenlet==3.5.6", "pyee==13.0.1", "typing_extensions==4.16.0")
TOOLS = ("pip3", "chromium")
PATIENCE_MS = 30_000


def _playwright() -> Any:
    folders = (str(python.fetch(package)) for package in PACKAGES)
    sys.path.extend(folder for folder in folders if folder not in sys.path)
    return importlib.import_module("playwright.sync_api")


class Browser:
    """One tab. Methods find elements as a user does: by role, label and text."""

    def __init__(self, page: Any, url: str) -> None:
        self.page, self.url = page, url
        self.main = page.locator("main")

    def open(self, path: str) -> None:
        self.page.goto(f"{self.url}#/{path}")

    def press(self, name: str) -> None:
        """Activates a button with the keyboard."""
        self._top().get_by_role("button", name=name, exact=True, disabled=False).press("Enter")

    def follow(self, name: str) -> None:
        self.main.get_by_role("link", name=name, exact=True).first.press("Enter")

    def fill(self, values: dict[str, str]) -> None:
        for label, value in values.items():
            field = self._top().locator("label", has_text=label).first
            field.wait_for()
            if field.locator("select").count():
                field.locator("select").select_option(label=value)
            else:
                field.locator("input, textarea").fill(value)

    def submit(self, opener: str, values: dict[str, str], action: str) -> None:
        """Opens a dialog, fills it in, and waits until it has closed."""
        self.press(opener)
        self.fill(values)
        self.press(action)
        self.page.locator("dialog").wait_for(state="detached")

    def sees(self, *texts: str) -> None:
        for text in texts:
            self.page.get_by_text(text).filter(visible=True).first.wait_for()

    def row(self, *texts: str) -> Any:
        """Waits for a table row with all these texts."""
        rows = self.main.locator("tbody tr")
        for text in texts:
            rows = rows.filter(has_text=text)
        rows.first.wait_for()
        return rows.first

    def shot(self, name: str) -> None:
        """Saves a screenshot if `CONSOLE_SHOTS` names a directory."""
        if directory := os.environ.get("CONSOLE_SHOTS"):
            self.page.screenshot(path=Path(directory, f"{name}.png"), full_page=True)

    def _top(self) -> Any:
        dialogs = self.page.locator("dialog[open]")
        return dialogs.last if dialogs.count() else self.page


@contextlib.contextmanager
def browse(url: str, work: Path) -> Iterator[Browser]:
    """Fails on any script error and any violation of the content security policy."""
    api = _playwright()
    problems: list[str] = []

    def note(message: Any) -> None:
        # Rejected requests are logged too, and are part of the tests.
        if message.type == "error" and "Failed to load resource" not in message.text:
            problems.append(message.text)

    with api.sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = chromium.new_page(viewport={"width": 1360, "height": 860}, locale="en-US")
        page.set_default_timeout(PATIENCE_MS)
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("console", note)
        try:
            yield Browser(page, url)
        except api.Error as error:
            page.screenshot(path=work / "failure.png", full_page=True)
            shown = page.locator("body").inner_text()[:3000]
            raise Failure(f"{error}\n{problems}\n{page.url} shows:\n{shown}") from error
        finally:
            chromium.close()
    check(not problems, f"the browser reported: {problems}")
