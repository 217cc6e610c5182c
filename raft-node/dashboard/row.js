// A row of the contents: a key, how its value begins, and what can be done with it.
//
// A row stays the same element while its value changes, so that focus, selection and an armed button stay where they
// are. A key that was deleted here keeps its row, which offers it back: nothing moves under the pointer.

import { contentOf, readable } from "./bytes.js";
import { quoted } from "./changes.js";
import { attribute, byId, bytes, h, hidden, isolated, number, text } from "./dom.js";
import { Fold } from "./fold.js";
import { Outcomes, paragraphs } from "./outcome.js";
import { Countdown, expiryOf } from "./ttl.js";
import { base64Size, beginning, displayed, formatted, kindOf, legible, markAsJson, sizeOf, visible, visibleJson, visibleKey, visibleLines } from "./values.js";

/** Of values and keys that are much longer than this, so much is shown. */
const VALUE_SHOWN = 120;
const KEY_SHOWN = 80;
const VALUE_LINES = 2;
/** Of a long value, so much is formatted. */
const FORMATTED = 100_000;
/** How long a delete button stays armed. */
const ARMED_MS = 3000;
/** A second click that comes sooner confirms nothing. The system may count a deliberate one as a double click too. */
const DOUBLE_CLICK_MS = 400;

/** What a row calls the formats of a byte value. */
const FORMAT_NAMES = { text: "text, ", json: "JSON, ", base64: "" };

/**
 * @param {{ start: string, length: number, bytes: boolean }} item A listed key, with the start of its value.
 * @returns {{ kind: string, type: string, source: string, shown: string, isWhole: boolean, hasParts: boolean }}
 *   `source` is that start as text, `shown` is for display, and `isWhole` says whether that is all of the value.
 */
export function previewOf({ start, length, bytes: isBytes }) {
  if (!isBytes) {
    const { kind } = kindOf(markAsJson(start));
    const hasParts = kind === "object" || kind === "array";
    return { kind, type: kind, source: start, shown: visibleJson(start), isWhole: sizeOf(start) >= length, hasParts };
  }
  const isWhole = base64Size(start) >= length;
  const content = contentOf(start, isWhole);
  const { format, text: source, summary } = content;
  const type = (summary === null ? FORMAT_NAMES[format] : "protobuf, ") + bytes(length);
  const shown = summary ?? visibleLines(format === "json" ? source.trimEnd() : readable(content));
  return { kind: "bytes", type, source, shown, isWhole: isWhole && summary === null, hasParts: format === "json" };
}

export class Row {
  #changes;
  #outcomes = new Outcomes((outcome) => this.#show(outcome));
  #value = h("span", { class: "value" });
  #fold = new Fold(this.#value);
  #details = h("span");
  #kind = h("span", { class: "kind" });
  #actions;
  #said = h("span", { class: "said", tabindex: "-1" });
  #shown = "";
  #item = null;
  /** The revision and the lease of the key as the row shows it. */
  #seen = null;
  #format = h("button", { type: "button", class: "plain more", "aria-expanded": "false", on: { click: () => this.#toggle() } }, "Format");
  #formatPart = h("span", {}, " ", this.#format);
  #formatted = h("pre", { class: "formatted", tabindex: "0", hidden: true });

  countdown = new Countdown();
  /** Whether the key was deleted here, and was not set again. */
  isDeleted = false;
  #deletedAt = 0;

  /**
   * `edit(key)` brings the key into the form. A binary key is only displayed, because the form takes text.
   * `folder` is the start of the key that the tree's path already shows.
   */
  constructor(key, changes, edit, isBinary = false, folder = "") {
    this.isBinary = isBinary;
    this.key = key;
    this.#changes = changes;
    const name = visibleKey(beginning(key, KEY_SHOWN));
    const keyText = h("span", { class: "key" });
    const shown = key.startsWith(folder) && key !== folder ? key.slice(folder.length) : key;
    showKey(keyText, visibleKey(shown));
    const opener = (verb) => h("button", { type: "button", class: `plain ${verb.toLowerCase()}-key`, "aria-label": `${verb} ${name}`, on: { click: () => edit(key) } }, verb);
    // The style sheet displays one of the first two, depending on the token's permissions.
    this.#actions = h("span", { class: "actions" },
      opener("Edit"),
      opener("View"),
      remover(name, () => {
        const { revision, lease } = this.#seen;
        return () => this.#outcomes.run(`Deleting ${quoted(key)} …`, () => changes.delete(key, revision, lease));
      }));
    if (isBinary) this.#actions.replaceChildren();
    this.element = h("li", { "data-key": key }, keyText, this.#value, this.#kind, this.#actions, this.#said, this.#formatted);
    this.#kind.append(this.#details, this.countdown.element);
    attribute(this.#format, "aria-label", `Format ${name}`);
    hidden(this.#said, true);
  }

  /** Shows what the key has now. */
  update(item) {
    // A listing may have been on its way when the key was deleted.
    if (this.isDeleted && item.revision !== null && item.revision < this.#deletedAt) return;
    if (this.isDeleted) this.#restore();
    // A cluster that is held at version 1 has no revisions.
    this.#seen = { revision: item.revision ?? undefined, lease: expiryOf(item) };
    this.countdown.set(this.#seen.lease);
    const shown = JSON.stringify([item.start, item.length, item.bytes]);
    // The end of a long value may have changed alone.
    if (shown === this.#shown && item.revision === this.revision) return;
    this.revision = item.revision;
    this.#shown = shown;
    const preview = previewOf(item);
    attribute(this.element, "data-kind", preview.kind);
    const details = this.isBinary ? ["binary key", preview.type] : [preview.type];
    if (item.version > 1) details.push(`version ${number(item.version)}`);
    const hasParts = preview.hasParts && !this.isBinary;
    text(this.#details, details.join(" · "));
    // A click on a button that is inserted again gets lost.
    if (!hasParts) this.#formatPart.remove();
    else if (this.#formatPart.parentNode === null) this.#kind.append(this.#formatPart);
    this.#item = item;
    this.#showValue(preview, item.length);
    this.#toggle(hasParts && !this.#formatted.hidden);
  }

  /** Shows or hides the formatted value. */
  async #toggle(isOpen = this.#formatted.hidden) {
    attribute(this.#format, "aria-expanded", String(isOpen));
    hidden(this.#formatted, !isOpen);
    if (!isOpen) return;
    const item = this.#item;
    const { source, isWhole } = previewOf(item);
    const stored = isWhole ? null : (await this.#changes.get(this.key)).entry?.json;
    const base64 = stored ? kindOf(stored).base64 : undefined;
    const json = base64 === undefined ? (stored ?? source) : contentOf(base64).text;
    if (item !== this.#item) return;
    const part = beginning(json, FORMATTED);
    const rest = sizeOf(part) < item.length ? [`… These are the first ${bytes(sizeOf(part))} of ${bytes(item.length)}. Show all has the rest.`] : [];
    text(this.#formatted, [...formatted(part).map((line) => visible(legible(line))), ...rest].join("\n"));
  }

  #showValue({ shown, isWhole }, length) {
    const lines = shown.split("\n", VALUE_LINES).join("\n");
    const isShort = lines === shown && shown.length <= (isWhole ? 1.25 : 1) * VALUE_SHOWN;
    // On a narrow screen, the style sheet shortens it further.
    const short = h("span", { class: "folded" }, isShort ? shown : `${beginning(lines, VALUE_SHOWN)}…`);
    const whole = async () => h("span", {}, isWhole ? shown : await this.#whole());
    this.#fold.show(short, (isWhole ? isShort : this.isBinary) ? null : whole, `Show all ${bytes(length)}`);
  }

  /** The whole value, which was not sent with the others. */
  async #whole() {
    const { entry, title, lines } = await this.#changes.get(this.key);
    if (entry === null) return `${title}: ${lines.join(" ")}`;
    if (entry.json === null) return "The key was deleted.";
    return displayed(entry.json);
  }

  #show(outcome) {
    text(byId("row-said"), outcome.title);
    const isDeletion = outcome.revision !== undefined;
    if (isDeletion) {
      this.isDeleted = true;
      this.#deletedAt = outcome.revision;
    } else if (outcome.level === "done") {
      this.#seen = outcome.entry;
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

/** Shows a key. A long one is shortened at first. */
function showKey(element, name) {
  const draw = (shown) => h("span", {}, ...isolated(shown));
  if (name.length <= 1.25 * KEY_SHOWN) element.replaceChildren(...isolated(name));
  else new Fold(element).show(draw(`${beginning(name, KEY_SHOWN)}…`), () => draw(name), `Show all ${bytes(sizeOf(name))}`);
}

/** A button that deletes when it is pressed a second time. The first press calls `arm`, which returns the action. */
function remover(name, arm) {
  let remove = null;
  let armed = 0;
  let armedAt = 0;
  const button = h("button", { type: "button", class: "plain danger", "data-repeats": true, "aria-label": `Delete ${name}` }, "Delete");
  const disarm = () => {
    clearTimeout(armed);
    armed = 0;
    button.removeAttribute("data-armed");
    text(button, "Delete");
    attribute(button, "aria-label", `Delete ${name}`);
  };
  button.addEventListener("keydown", (event) => {
    if (event.repeat && event.key === "Enter") event.preventDefault();
  });
  button.addEventListener("click", (event) => {
    if (armed !== 0) {
      if (event.detail > 1 && event.timeStamp - armedAt < DOUBLE_CLICK_MS) return;
      disarm();
      remove();
      return;
    }
    armedAt = event.timeStamp;
    remove = arm();
    button.setAttribute("data-armed", "");
    text(button, "Confirm");
    attribute(button, "aria-label", `Confirm: press again to delete ${name}`);
    armed = setTimeout(disarm, ARMED_MS);
  });
  button.addEventListener("blur", disarm);
  return button;
}
