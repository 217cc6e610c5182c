// A long text that is shortened at first, with a button that shows all of it.
//
// The button stays the same element while the text changes, because a click on an element that is replaced gets lost.

import { attribute, h, hidden, text } from "./dom.js";

export class Fold {
  #content = h("span");
  #button = h("button", { type: "button", class: "plain more", on: { click: () => this.#toggle() } });
  #isOpen = false;
  /** @type {{ short: HTMLElement, whole: (() => HTMLElement | Promise<HTMLElement>) | null, label: string }} */
  #source;
  /** The numbers of the last drawing that has begun, and of the one that is shown. */
  #begun = 0;
  #drawn = 0;

  /** @param {HTMLElement} parent */
  constructor(parent) {
    parent.replaceChildren(this.#content);
  }

  /**
   * Shows a new text. If the previous one was open, this one is too.
   * @param {HTMLElement} short
   * @param {(() => HTMLElement | Promise<HTMLElement>) | null} whole Null if `short` has everything.
   * @param {string} [label] For the button that opens it.
   */
  show(short, whole, label = "Show all") {
    this.#source = { short, whole, label };
    if (whole === null) this.#isOpen = false;
    else if (this.#button.parentNode === null) this.#content.after(" ", this.#button);
    this.#draw();
  }

  #toggle() {
    this.#isOpen = !this.#isOpen;
    this.#draw();
  }

  async #draw() {
    const { short, whole, label } = this.#source;
    this.#begun += 1;
    const turn = this.#begun;
    hidden(this.#button, whole === null);
    attribute(this.#button, "aria-expanded", String(this.#isOpen));
    text(this.#button, whole === null ? "" : this.#isOpen ? "Show less" : label);
    const content = this.#isOpen ? await whole() : short;
    if (turn < this.#drawn || content === this.#content) return;
    this.#drawn = turn;
    this.#content.replaceWith(content);
    this.#content = content;
  }
}
