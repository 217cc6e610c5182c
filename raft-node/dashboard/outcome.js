// Runs an action, and displays its progress and result next to the control that started it.

import { h, isolated } from "./dom.js";
import { visible } from "./values.js";

/** After this time, the page says what it is waiting for. */
const SLOW_MS = 150;

export class Outcomes {
  #show;
  #turn = 0;
  #onStart;

  /**
   * `show(outcome)` is given each outcome, and what is under way as one of the level `busy`. `onStart()` is called
   * before each action.
   */
  constructor(show, onStart = () => {}) {
    this.#show = show;
    this.#onStart = onStart;
  }

  /** Carries `action` out, which leads to an outcome. `doing` says what is under way. */
  async run(doing, action) {
    this.#onStart();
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
    return outcome.actions.map(([label, action]) => {
      const click = () => this.run("Sending the request …", action);
      return h("button", { type: "button", on: { click } }, ...isolated(label));
    });
  }
}

/** The lines of an outcome as elements. */
export const paragraphs = (outcome) =>
  outcome.lines.filter((line) => line !== "").map((line) => (typeof line === "string" ? h("p", {}, visible(line)) : line));
