// A row of the contents: a key, how its value begins, and what can be done with it.
//
// A row stays the same element while its value changes, so that focus, selection and an armed button stay where they
// are. A key that was deleted here keeps its row, which offers it back: nothing moves under the pointer.

import { quoted } from "./changes.js";
import { attribute, byId, bytes, h, hidden, number, text } from "./dom.js";
import { isSecondClick, Outcomes, paragraphs } from "./outcome.js";
import { beginning, formatted, kindOf, legible, sizeOf, visible, visibleKey } from "./values.js";

/** Of values and keys that are much longer than this, so much is shown. */
const VALUE_SHOWN = 120;
const KEY_SHOWN = 80;
/** Of a long value, so much is formatted. */
const FORMATTED = 100_000;
/** How long a delete button stays armed. */
const ARMED_MS = 3000;

export class Row {
  #changes;
  #outcomes = new Outcomes((outcome) => this.#show(outcome));
  #value = h("span", { class: "value" });
  #kind = h("span", { class: "kind" });
  #actions;
  #said = h("span", { class: "said", tabindex: "-1" });
  #shown = "";
  #item = null;
  #format = h("button", { type: "button", class: "plain more", "aria-expanded": "false", on: { click: () => this.#toggle() } }, "Format");
  #formatted = h("pre", { class: "formatted", tabindex: "0", hidden: true });

  /** Whether the key was deleted here, and was not set again. */
  isDeleted = false;
  #deletedAt = 0;

  /** `edit(key)` brings the key into the form. */
  constructor(key, changes, edit) {
    this.key = key;
    this.#changes = changes;
    const name = visibleKey(beginning(key, KEY_SHOWN));
    const keyText = h("span", { class: "key" });
    unfold(keyText, visibleKey(key), KEY_SHOWN);
    this.#actions = h("span", { class: "actions" },
      h("button", { type: "button", class: "plain", "aria-label": `Edit ${name}`, on: { click: () => edit(key) } }, "Edit"),
      remover(name, () => this.#outcomes.run(`Deleting ${quoted(key)} …`, () => changes.delete(key))));
    this.element = h("li", { "data-key": key }, keyText, this.#value, this.#kind, this.#actions, this.#said, this.#formatted);
    attribute(this.#format, "aria-label", `Format ${name}`);
    hidden(this.#said, true);
  }

  /** Shows what the key has now. */
  update(item) {
    // A listing may have been on its way when the key was deleted.
    if (this.isDeleted && item.revision !== null && item.revision < this.#deletedAt) return;
    if (this.isDeleted) this.#restore();
    const shown = JSON.stringify([item.start, item.length, item.bytes]);
    // The end of a long value may have changed alone.
    if (shown === this.#shown && item.revision === this.revision) return;
    this.revision = item.revision;
    this.#shown = shown;
    const kind = item.bytes ? "bytes" : kindOf(item.start).kind;
    attribute(this.element, "data-kind", kind);
    const details = [item.bytes ? bytes(item.length) : kind];
    if (item.version > 1) details.push(`set ${number(item.version)} times`);
    if (item.lease !== undefined) details.push(`ends with lease ${item.lease}`);
    const hadFocus = document.activeElement === this.#format;
    const hasParts = kind === "object" || kind === "array";
    this.#kind.replaceChildren(details.join(" · "), ...(hasParts ? [" ", this.#format] : []));
    if (hadFocus) this.#format.focus({ preventScroll: true });
    this.#item = item;
    this.#showValue(item);
    this.#toggle(hasParts && !this.#formatted.hidden);
  }

  /** Shows or hides the formatted value. */
  async #toggle(isOpen = this.#formatted.hidden) {
    attribute(this.#format, "aria-expanded", String(isOpen));
    hidden(this.#formatted, !isOpen);
    if (!isOpen) return;
    const item = this.#item;
    const isWhole = sizeOf(item.start) >= item.length;
    const json = isWhole ? item.start : ((await this.#changes.get(this.key)).entry?.json ?? item.start);
    if (item !== this.#item) return;
    const part = beginning(json, FORMATTED);
    const rest = sizeOf(part) < item.length ? [`… These are the first ${bytes(sizeOf(part))} of ${bytes(item.length)}. Show all has the rest.`] : [];
    text(this.#formatted, [...formatted(part).map((line) => visible(legible(line))), ...rest].join("\n"));
  }

  #showValue({ start, length, bytes: isBytes }) {
    const form = isBytes ? (value) => value : (value) => visible(legible(value));
    const isWhole = isBytes ? start.length >= Math.ceil(length / 3) * 4 : new TextEncoder().encode(start).length >= length;
    if (isWhole) unfold(this.#value, form(start), VALUE_SHOWN, length);
    else unfold(this.#value, `${beginning(form(start), VALUE_SHOWN)}…`, VALUE_SHOWN, length, () => this.#whole());
  }

  /** The whole value, which was not sent with the others. */
  async #whole() {
    const { entry, title, lines } = await this.#changes.get(this.key);
    if (entry === null) return `${title}: ${lines.join(" ")}`;
    if (entry.json === null) return "It is not set any more.";
    const { kind, base64 } = kindOf(entry.json);
    return kind === "bytes" ? base64 : visible(legible(entry.json));
  }

  #show(outcome) {
    text(byId("row-said"), outcome.title);
    const isDeletion = outcome.revision !== undefined;
    if (isDeletion) {
      this.isDeleted = true;
      this.#deletedAt = outcome.revision;
    } else if (outcome.level === "done") {
      this.#restore();
      return;
    }
    const hadFocus = this.element.contains(document.activeElement);
    this.#toggle(false);
    // The rows below stay in their places.
    if (this.#said.hidden) this.element.style.minHeight = `${this.element.offsetHeight}px`;
    attribute(this.element, "data-said", outcome.level);
    attribute(this.element, "data-deleted", String(this.isDeleted));
    const title = h("span", { class: "title" }, isDeletion ? "Deleted" : outcome.title);
    const lines = isDeletion ? [] : paragraphs(outcome);
    const buttons = this.#outcomes.buttons(outcome);
    if (outcome.level !== "busy" && !this.isDeleted) {
      buttons.push(h("button", { type: "button", class: "plain", on: { click: () => this.#restore() } }, "Dismiss"));
    }
    this.#said.replaceChildren(title, ...lines, ...buttons);
    for (const part of [this.#value, this.#kind, this.#actions]) hidden(part, true);
    hidden(this.#said, false);
    if (hadFocus) (buttons[0] ?? this.#said).focus({ preventScroll: true });
  }

  /** Shows the key as it is again. */
  #restore() {
    const hadFocus = this.#said.contains(document.activeElement);
    this.isDeleted = false;
    this.element.removeAttribute("data-said");
    this.element.style.minHeight = "";
    attribute(this.element, "data-deleted", "false");
    for (const part of [this.#value, this.#kind, this.#actions]) hidden(part, false);
    hidden(this.#said, true);
    if (hadFocus) this.#actions.firstElementChild.focus({ preventScroll: true });
  }
}

/**
 * Shows a text, at first about `most` characters of it where it is longer. `size`: the bytes of the whole, where that
 * is not the text's own. `whole` brings the whole text where this is only its beginning.
 */
function unfold(element, full, most, size = new TextEncoder().encode(full).length, whole = null) {
  if (whole === null && full.length <= 1.25 * most) {
    text(element, full);
    return;
  }
  const short = whole === null ? `${beginning(full, most)}…` : full;
  const part = h("span", {}, short);
  let open = false;
  const more = h("button", { type: "button", class: "plain more", "aria-expanded": "false" });
  const label = () => text(more, open ? "Show less" : `Show all ${bytes(size)}`);
  more.addEventListener("click", async () => {
    open = !open;
    more.setAttribute("aria-expanded", String(open));
    label();
    if (!open) text(part, short);
    else if (whole === null) text(part, full);
    else {
      const all = await whole();
      if (open) text(part, all);
    }
  });
  label();
  element.replaceChildren(part, " ", more);
}

/** A button that deletes when it is pressed a second time. */
function remover(name, remove) {
  let armed = 0;
  let armedAt = 0;
  const button = h("button", { type: "button", class: "plain danger", "aria-label": `Delete ${name}` }, "Delete");
  const disarm = () => {
    clearTimeout(armed);
    armed = 0;
    button.removeAttribute("data-armed");
    text(button, "Delete");
    attribute(button, "aria-label", `Delete ${name}`);
  };
  button.addEventListener("click", (event) => {
    if (armed !== 0) {
      if (isSecondClick(event, armedAt)) return;
      disarm();
      remove();
      return;
    }
    armedAt = event.timeStamp;
    button.setAttribute("data-armed", "");
    text(button, "Really?");
    attribute(button, "aria-label", `Really? Press again to delete ${name}`);
    armed = setTimeout(disarm, ARMED_MS);
  });
  button.addEventListener("blur", disarm);
  return button;
}
