"""Reads the dashboard's incident diagram in a browser, and checks its layout and accessibility."""

from dataclasses import dataclass
from importlib.resources import files
from typing import Any

from playwright.sync_api import Page

MESSAGES = """rows => rows.map(row => [
  row.dataset.kind, row.dataset.from, row.dataset.to, row.cells[0].textContent,
  row.cells[2].dataset.at === undefined ? null : Number(row.cells[2].dataset.at),
])"""
# Finds labels that overlap or overflow their drawing.
MISPLACED = """drawings => drawings.flatMap(drawing => {
  const frame = drawing.getBoundingClientRect();
  const texts = [...drawing.querySelectorAll("text")];
  const boxes = texts.map(text => text.getBoundingClientRect());
  const covers = a => b =>
    a.left < b.right - 1 && a.right > b.left + 1 && a.top < b.bottom - 3 && a.bottom > b.top + 3;
  const isOut = box => box.left < frame.left - 2 || box.right > frame.right + 2;
  return texts.filter((_, at) => isOut(boxes[at]) || boxes.slice(0, at).some(covers(boxes[at])))
    .map(text => text.textContent);
})"""


@dataclass(frozen=True)
class Message:
    """A row of the table of messages. `arrived` is in milliseconds of the scene's clock."""

    kind: str
    sender: str
    receiver: str
    text: str
    arrived: float | None


@dataclass(frozen=True)
class IncidentText:
    """The text of the displayed incident. The steps are without their timestamps."""

    cause: str
    title: str
    facts: str
    steps: list[str]
    messages: list[Message]


def read_incident(page: Page) -> IncidentText:
    picture = page.locator(".picture")
    rows: list[list[Any]] = picture.locator(".table tbody tr").evaluate_all(MESSAGES)
    steps = picture.locator(".story:not([hidden]) .steps li")
    return IncidentText(
        cause=picture.get_attribute("data-cause") or "",
        title=picture.locator(".headline").inner_text(),
        facts=picture.locator(".subline").inner_text(),
        steps=steps.evaluate_all("steps => steps.map(step => step.lastChild.textContent.trim())"),
        messages=[Message(*row) for row in rows],
    )


def assert_fits(page: Page) -> None:
    """Asserts that the page is no wider than its window, and that every label is readable."""
    assert page.evaluate("() => document.documentElement.scrollWidth - innerWidth") <= 0
    assert page.locator(".picture svg").evaluate_all(MISPLACED) == []


def assert_accessible(page: Page) -> None:
    """Asserts that axe finds no violations."""
    if not page.evaluate("() => 'axe' in window"):
        page.evaluate(files("axe_playwright_python").joinpath("axe.min.js").read_text())
    found = page.evaluate("() => axe.run({ resultTypes: ['violations'], preload: false })")["violations"]
    assert [(rule["id"], [node["html"] for node in rule["nodes"]]) for rule in found] == []
