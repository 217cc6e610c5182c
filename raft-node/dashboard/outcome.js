// Runs an action, and displays its progress and result next to the control that started it.

import { h, isolated } from "./dom.js";
import { visible } from "./values.js";

/** After this time, the page says what it is waiting for. */
const SLOW_MS = 150;
/** The second click of a double click comes sooner than this. */
const DOUBLE_MS = 400;

export class Outcomes {
  #show;
  #turn = 0;

  /** `show(outcome)` is given each outcome, and what is under way as one of the level `busy`. */
  constructor(show) {
    this.#show = show;
  }

  /** Carries `action` out, which leads to an outcome. `doing` says what is under way. */
  async run(doing, action) {
    const turn = (this.#turn += 1);
    const busy = { level: "busy", title: doing, lines: [], actions: [], entry: null };
    const slow = setTimeout(() => turn === this.#turn && this.#show(busy), SLOW_MS);
    try {
      const outcome = await action();
      // An answer that comes late is not shown over a later one's.
      if (turn === this.#turn) this.#show(outcome);
    } finally {
      clearTimeout(slow);
    }
  }

  /** Drops the outcome of the action in progress. */
  cancel() {
    this.#turn += 1;
  }

  /** The buttons for what can be done next. */
  buttons(outcome) {
    const shownAt = performance.now();
    return outcome.actions.map(([label, action]) => {
      const click = (event) => {
        if (isSecondClick(event, shownAt)) return;
        this.run("Sending the request …", action);
      };
      return h("button", { type: "button", on: { click } }, ...isolated(label));
    });
  }
}

/**
 * Whether this is the second click of a double click, of which the first one, at `since`, brought the button under the
 * pointer: it was not meant for that.
 */
export const isSecondClick = (event, since) => event.detail > 1 && event.timeStamp - since < DOUBLE_MS;

/** Makes a button act once for a double click, and once for a key that is held down. */
export function actOnce(button) {
  const dropRepeat = (event) => {
    if (event.detail <= 1) return;
    event.preventDefault();
    event.stopImmediatePropagation();
  };
  button.addEventListener("click", dropRepeat, { capture: true });
  button.addEventListener("keydown", (event) => {
    if (event.repeat && event.key === "Enter") event.preventDefault();
  });
}

/** The lines of an outcome as elements. */
export const paragraphs = (outcome) =>
  outcome.lines.filter((line) => line !== "").map((line) => (typeof line === "string" ? h("p", {}, visible(line)) : line));
