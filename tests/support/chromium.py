"""Opens the viewer in Chromium, if it is installed (`apt install chromium`). Playback is also tested in Firefox."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from support.programs import needs_program, require_program
from support.waiting import wait_until

playwright = pytest.importorskip("playwright.sync_api")
needs_chromium = needs_program("chromium")
SIZES = {
    "laptop": {"width": 1440, "height": 900},
    "desktop": {"width": 1280, "height": 800},
    "phone": {"width": 390, "height": 800},
}
HERE = ("http://127.0.0.1", "blob:", "file:", "data:")
FIREFOX_PREFERENCES = {
    "app.update.disabledForTesting": True,
    "datareporting.healthreport.uploadEnabled": False,
    "media.autoplay.default": 0,  # allowed, as in Playwright's Chromium
    "media.cubeb.force_mock_context": True,  # without an audio device, an AudioContext never starts
    "network.dns.disabled": True,  # the tests use 127.0.0.1
    "toolkit.telemetry.enabled": False,
}
# The hash of `body {}`, which Playwright injects for a screenshot in Firefox, and the viewer's CSP blocks.
SCREENSHOT_STYLE = "sha256-YjaKGiklmzC6wjXA513HAMmzus8VE61XCOT+SmwNZWA="
TIMEOUT_SECONDS = 120
playwright.expect.set_options(timeout=TIMEOUT_SECONDS * 1000)


def wait_for(page: Any, holds: Callable[[], object]) -> None:
    """Wait for what Playwright has no event for; its `wait_for_function` needs `eval`, which the page forbids."""
    wait_until(holds, lambda: page.wait_for_timeout(20))


def download(page: Any, button: Any, file: Path) -> Path:
    with page.expect_download() as started:
        button.click()
    started.value.save_as(file)
    return file


def search_for(page: Any, text: str) -> None:
    page.locator("#text:enabled").fill(text)
    page.keyboard.press("Enter")


def select_whole_map(page: Any) -> None:
    page.get_by_text("drag to select").wait_for()
    box = page.locator(".map canvas").bounding_box()
    page.mouse.move(box["x"] + 2, box["y"] + 2)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] - 2, box["y"] + box["height"] - 2, steps=2)
    page.mouse.up()


def check_accessibility(page: Any) -> None:
    """Check a page with axe, and that it fits the window's width. The page must be opened with `bypass_csp`."""
    if page.evaluate("typeof axe") == "undefined":
        script = Path(pytest.importorskip("axe_core_python").__file__).with_name("axe.min.js")
        page.evaluate(script.read_text(encoding="utf-8"))
    found = page.evaluate("() => axe.run(document, { rules: { 'video-caption': { enabled: false } } })")
    violations = [(rule["id"], rule["nodes"][0]["html"]) for rule in found["violations"]]
    assert not violations, violations
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), "nothing is cut off"


@contextmanager
def launch_browser(name: str) -> Iterator[Any]:
    """Launch the system's "chromium" or "firefox-esr", or skip the test."""
    program = require_program(name)
    with playwright.sync_playwright() as started:
        if name == "firefox-esr":
            browser = launch_firefox(started, program)
        else:
            is_root = hasattr(os, "geteuid") and os.geteuid() == 0  # Chromium's sandbox does not work as root
            browser = started.chromium.launch(executable_path=program, args=["--no-sandbox"] if is_root else [])
        yield browser
        browser.close()


def launch_firefox(started: Any, program: str) -> Any:
    """The channel `moz-firefox` uses WebDriver BiDi, so it needs no patched build, only a recent one."""
    browser = started.firefox.launch(
        executable_path=program, channel="moz-firefox", firefox_user_prefs=FIREFOX_PREFERENCES
    )
    try:
        browser.new_context().close()
    except playwright.Error as error:
        if "unknown command" not in error.message:
            raise
        pytest.skip("this Playwright needs a newer Firefox; run `make test-firefox`")
    return browser


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with launch_browser("chromium") as launched:
        yield launched


@pytest.fixture
def open_page(browser: Any, address: str) -> Iterator[Any]:
    """Open the viewer. On teardown, check that there were no browser errors and no external requests."""
    problems: list[str] = []

    def opened(path: str = "", size: str = "desktop", scheme: str = "light", **options: Any) -> Any:
        context = browser.new_context(viewport=SIZES[size], color_scheme=scheme, accept_downloads=True, **options)
        page = context.new_page()
        page.set_default_timeout(TIMEOUT_SECONDS * 1000)
        page.on("console", lambda message: problems.append(message.text) if message.type == "error" else None)
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("dialog", lambda dialog: problems.append(f"a name was executed: {dialog.message}"))
        page.on("request", lambda request: problems.extend(url for url in [request.url] if not url.startswith(HERE)))
        page.goto(path if "://" in path else address + path)
        return page

    yield opened
    for context in browser.contexts:
        context.close()
    unexpected = [problem for problem in problems if SCREENSHOT_STYLE not in problem]
    assert not unexpected, unexpected
