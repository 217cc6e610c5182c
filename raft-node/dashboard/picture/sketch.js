// Draws into plain trees, and makes elements of a tree only if it differs from the one that is shown.
//
// A tree is text, or `[tag, attributes, ...children]`. Text stays text.

import { SVG } from "../dom.js";

/** As in picture.css. */
const FONT_PX = 12;
const TERM_COLOURS = 8;
const BADGE = 9;

const painted = new WeakMap();
const ruler = document.createElement("canvas").getContext("2d");
ruler.font = `${FONT_PX}px ${getComputedStyle(document.body).fontFamily}`;

/** The class that sets `--term` to the colour of a term. */
export const termClass = (term) => `term-${term % TERM_COLOURS}`;

const round = (value) => Math.round(value * 10) / 10;

function build(tree, isDrawing) {
  if (typeof tree === "string") return tree;
  const [tag, attributes, ...children] = tree;
  const isSvg = isDrawing || tag === "svg";
  const element = isSvg ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes))
    if (value !== undefined) element.setAttribute(name, value);
  element.append(...children.filter((child) => child !== null).map((child) => build(child, isSvg)));
  return element;
}

/** Makes the trees the children of an element. Those that are null are left out. */
export function paint(element, ...trees) {
  const text = JSON.stringify(trees);
  if (painted.get(element) === text) return;
  painted.set(element, text);
  element.replaceChildren(...trees.filter((tree) => tree !== null).map((tree) => build(tree, false)));
}

/** The width of a text in pixels. */
export const widthOf = (text, isBold = false) => ruler.measureText(text).width * (isBold ? 1.15 : 1);

/** A name that fits a width. It keeps its end, in which the names of servers tend to differ. */
export function fitted(name, width) {
  const letters = [...name];
  let text = name;
  for (let kept = letters.length - 1; kept > 1 && widthOf(text, true) > width; kept -= 1) {
    const head = Math.floor(kept / 2);
    text = `${letters.slice(0, head).join("")}…${letters.slice(head - kept).join("")}`;
  }
  return text;
}

/** The first of 1, 2, 5, 10, 20 … that is at least `least`. */
export function roundStep(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return [1, 2, 5, 10].find((factor) => factor * power >= least) * power;
}

/** A drawing in pixels. Labels and badges lie above the shapes, and never cover each other. */
export class Sketch {
  #shapes = [];
  #labels = [];
  #taken = [];

  constructor(width, height) {
    this.width = width;
    this.height = height;
  }

  rect(left, top, right, bottom, kind, radius = 3) {
    const size = { width: round(Math.max(right - left, 1.5)), height: round(bottom - top) };
    this.#shapes.push(["rect", { x: round(left), y: round(top), ...size, rx: radius, class: kind }]);
  }

  /** A line through points, each `[x, y]`. */
  path(points, kind) {
    this.#shapes.push([
      "path",
      { d: `M${points.map((point) => point.map(round).join(" ")).join("L")}`, class: kind },
    ]);
  }

  arrow(from, to, kind) {
    const length = Math.hypot(to[0] - from[0], to[1] - from[1]) || 1;
    const [dx, dy] = [0, 1].map((axis) => (to[axis] - from[axis]) / length);
    const base = [to[0] - 7 * dx, to[1] - 7 * dy];
    this.path([from, base], `stroke ${kind}`);
    this.path(
      [to, [base[0] - 3 * dy, base[1] + 3 * dx], [base[0] + 3 * dy, base[1] - 3 * dx]],
      `fill ${kind}`,
    );
  }

  cross([x, y], kind) {
    this.path(
      [
        [x - 3.5, y - 3.5],
        [x + 3.5, y + 3.5],
      ],
      `stroke ${kind}`,
    );
    this.path(
      [
        [x - 3.5, y + 3.5],
        [x + 3.5, y - 3.5],
      ],
      `stroke ${kind}`,
    );
    this.#taken.push([x - 5, y - 5, x + 5, y + 5]);
  }

  dot([x, y], kind) {
    this.#shapes.push(["circle", { cx: round(x), cy: round(y), r: 3.5, class: `fill ${kind}` }]);
  }

  /** Takes a box if it is inside the drawing and free. */
  #take(box) {
    const [left, top, right, bottom] = box;
    if (left < -1 || top < -1 || right > this.width + 1 || bottom > this.height + 1) return false;
    if (
      this.#taken.some((other) => left < other[2] && right > other[0] && top < other[3] && bottom > other[1])
    )
      return false;
    this.#taken.push(box);
    return true;
  }

  /**
   * Writes a text at the first free place, or nowhere. A place is `[x, y of the middle, "start" | "middle" |
   * "end"]`.
   */
  label(text, places, kind = "soft") {
    const width = widthOf(text, kind.includes("name"));
    for (const [x, y, anchor = "start"] of places) {
      const left = x - width * { start: 0, middle: 0.5, end: 1 }[anchor];
      if (!this.#take([left, y - 6.5, left + width + 3, y + 6.5])) continue;
      this.#labels.push(["text", { x: round(x), y: round(y + 4), "text-anchor": anchor, class: kind }, text]);
      return true;
    }
    return false;
  }

  /** Writes the first of some texts that fits between `left` and `right`. Returns whether one did. */
  within(texts, left, right, y, kind) {
    return texts.some((text) => {
      const starts = [0, 24, 48, 72]
        .map((shift) => left + 7 + shift)
        .filter((x) => x + widthOf(text) + 5 <= right);
      return this.label(
        text,
        starts.map((x) => [x, y]),
        kind,
      );
    });
  }

  /** Draws the numbers of steps on one line. Each is `[number, x]`, and moves aside for its neighbours. */
  badges(steps, y) {
    const pitch = 2 * BADGE + 1;
    let least = BADGE;
    for (const [position, [number, near]] of steps.entries()) {
      const x = Math.max(least, Math.min(near, this.width - BADGE - pitch * (steps.length - 1 - position)));
      least = x + pitch;
      if (!this.#take([x - BADGE, y - BADGE, x + BADGE, y + BADGE])) continue;
      const circle = ["circle", { cx: round(x), cy: round(y), r: BADGE }];
      const digits = ["text", { x: round(x), y: round(y + 3.8), "text-anchor": "middle" }, String(number)];
      this.#labels.push(["g", { class: "badge" }, circle, digits]);
    }
  }

  /** The steps and the table say the same in words, so screen readers skip the drawing. */
  tree() {
    return [
      "svg",
      { width: this.width, height: this.height, "aria-hidden": "true" },
      ...this.#shapes,
      ...this.#labels,
    ];
  }
}

/** The shape that leads from a part of one drawing to the whole of the next. */
export function lens(width, [from, to], [left, right]) {
  const sketch = new Sketch(width, 30);
  const middle = (from + to) / 2;
  sketch.path(
    [
      [Math.min(from, middle - 1), 0],
      [Math.max(to, middle + 1), 0],
      [right, 26],
      [left, 26],
    ],
    "lens",
  );
  return sketch.tree();
}
