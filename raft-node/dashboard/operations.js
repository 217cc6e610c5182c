// The form: setting, getting and deleting a key.

import { contentOf } from "./bytes.js";
import { quoted } from "./changes.js";
import { attribute, byId, bytes, h, hidden, text } from "./dom.js";
import { actOnce, Outcomes, paragraphs } from "./outcome.js";
import { beginning, displayed, kindOf, sizeOf, typed, visible } from "./values.js";

/** Longer values are shown in part. */
const SHOWN = 2000;
const MAX_KEY_BYTES = 4096;

const DOING = { set: "Setting", get: "Getting", delete: "Deleting" };

/**
 * @param {string} json A value.
 * @returns {boolean} Whether it is bytes.
 */
const isBytes = (json) => kindOf(json).kind === "bytes";

export class Operations {
  #changes;
  #outcomes = new Outcomes((outcome) => this.#show(outcome));
  /** The key that was brought for editing. Its field shows it, but cannot hold line breaks. */
  #exactKey = null;
  /** The name and revision of the key that the user saw last. The revision is null if the key was not set. */
  #seen = null;
  /** The text that the page last put into the value field. Any other text there is the user's. */
  #filled = "";
  /** Whether the user has changed "Store as bytes". Otherwise, an existing key keeps its type. */
  #isTypeChosen = false;

  constructor(changes) {
    this.#changes = changes;
    this.form = byId("operations");
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.#submit(event.submitter?.value ?? "get");
    });
    for (const id of ["do-set", "do-delete"]) actOnce(byId(id));
    this.form.addEventListener("input", () => this.#hint());
    byId("new-key").addEventListener("click", () => {
      if (!this.isTyped) {
        this.#exactKey = null;
        byId("key").value = "";
        this.#fill("text", "");
      }
      this.form.scrollIntoView({ block: "center" });
      byId("key").focus();
    });
    byId("as-bytes").addEventListener("change", () => (this.#isTypeChosen = true));
    byId("key").addEventListener("input", () => (this.#exactKey = null));
    this.form.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      if (!event.repeat && !byId("value").readOnly) this.#submit("set");
    });
    // The browser asks before it closes the page.
    addEventListener("beforeunload", (event) => this.isTyped && event.preventDefault());
    this.#hint();
  }

  /** Whether the user has typed a value that is not stored. An empty field has nothing to lose. */
  get isTyped() {
    return !["", this.#filled].includes(byId("value").value);
  }

  /** @param {string} key The key that a link names. It is loaded unless the form has it already. */
  open(key) {
    if (key !== this.#key) this.edit(key);
  }

  /** Fills the form with a key of the store, to change its value. */
  async edit(key) {
    if (this.isTyped) {
      const title = "You have typed a value that is not set";
      const actions = [[`Discard it and edit ${quoted(key)}`, () => this.#bring(key)]];
      await this.#outcomes.run("", () => ({ level: "ask", title, lines: [], actions, entry: null }));
      byId("outcome").focus({ preventScroll: true });
      return;
    }
    await this.#outcomes.run(`${DOING.get} ${quoted(key)} …`, () => this.#bring(key));
    if (this.#key === key) byId("value").focus({ preventScroll: true });
  }

  #bring(key) {
    byId("key").value = key;
    this.#exactKey = key;
    // Until its value is here, a set has to ask: no revision is 0.
    this.#seen = { key, revision: 0 };
    this.#isTypeChosen = false;
    this.#fill("text", "");
    this.form.scrollIntoView({ block: "nearest" });
    return this.#changes.get(key);
  }

  get #kind() {
    return this.form.elements.kind.value;
  }

  get #key() {
    return this.#exactKey ?? byId("key").value;
  }

  /** @returns {{ json?: string, says?: string, error?: string }} The value in the form. */
  get #value() {
    return typed(this.#kind, byId("value").value, byId("as-bytes").checked);
  }

  #hint() {
    const value = byId("value").value;
    const untouched = value === "" && byId("key").value === "";
    const { json, says, error } = this.#value;
    hidden(byId("as-bytes-field"), this.#kind === "base64");
    const hint = byId("stored-as");
    text(hint, untouched ? "Enter gets the key, Ctrl+Enter sets it" : visible(error ?? says));
    attribute(hint, "data-error", String(!untouched && json === undefined));
  }

  #fill(kind, value) {
    this.form.elements.kind.value = kind;
    const field = byId("value");
    field.value = value;
    // The field has line breaks of its own.
    this.#filled = field.value;
    this.#hint();
  }

  /** Puts a value into the form, in the form in which setting it again changes nothing. */
  #fillWith(json) {
    const { kind, base64 } = kindOf(json);
    const content = kind === "bytes" ? contentOf(base64) : null;
    byId("as-bytes").checked = content !== null;
    this.#isTypeChosen = false;
    // The field would turn line breaks into others: a string with such stays as JSON, which has escapes for them.
    if (kind === "string" && !JSON.parse(json).includes("\r")) this.#fill("text", JSON.parse(json));
    else if (content === null) this.#fill("json", json);
    else if (content.text.includes("\r")) this.#fill("base64", base64);
    else this.#fill(content.format, content.text);
  }

  #submit(what) {
    const key = this.#key;
    const size = sizeOf(key);
    if (size === 0 || size > MAX_KEY_BYTES) {
      const why = size === 0 ? "A key is needed." : `The key has ${bytes(size)}: at most ${MAX_KEY_BYTES} are accepted.`;
      this.#refuse(why, byId("key"));
      return;
    }
    const value = this.#value;
    if (what === "set" && value.json === undefined) {
      this.#refuse(value.error, byId("value"));
      return;
    }
    const seen = this.#seen?.key === key ? this.#seen.revision : undefined;
    const [kind, input, isTypeChosen] = [this.#kind, byId("value").value, this.#isTypeChosen];
    const replacing = (old) => (old === null || isTypeChosen ? value : typed(kind, input, isBytes(old))).json;
    this.#outcomes.run(`${DOING[what]} ${quoted(key)} …`, () => {
      if (what === "get") return this.#changes.get(key);
      return what === "set" ? this.#changes.set(key, replacing, seen) : this.#changes.delete(key, seen);
    });
  }

  #refuse(why, field) {
    this.#show({ level: "error", title: why, lines: [], actions: [], entry: null });
    field.focus();
  }

  /** Shows what came of it. */
  #show(outcome) {
    const value = outcome.entry === null ? null : this.#take(outcome.entry);
    const element = byId("outcome");
    const hadFocus = element.contains(document.activeElement);
    hidden(element, false);
    attribute(element, "data-level", outcome.level);
    const buttons = this.#outcomes.buttons(outcome);
    const next = buttons.length === 0 ? [] : [h("div", { class: "next" }, ...buttons)];
    element.replaceChildren(h("p", { class: "title" }, visible(outcome.title)), ...(value ?? []), ...paragraphs(outcome), ...next);
    // Keep the keyboard focus.
    if (hadFocus) (buttons[0] ?? element).focus({ preventScroll: true });
    if (outcome.level !== "busy") element.scrollIntoView({ block: "nearest" });
  }

  /**
   * Brings the form up to what a key is now known to have. Where the user has typed a value that is not stored, that
   * stays, and the stored one is returned to be shown beside it.
   */
  #take({ key, json, revision }) {
    if (key !== this.#key) return null;
    this.#seen = { key, revision };
    const field = byId("value");
    if (json !== null && !this.#isTypeChosen) byId("as-bytes").checked = isBytes(json);
    this.#hint();
    const isTyped = this.isTyped && this.#value.json !== json;
    if (isTyped) {
      if (json === null) return null;
      const edit = h("button", { type: "button", on: { click: () => this.#fillWith(json) } }, "Edit this value");
      return [valueBlock(json), edit];
    }
    if (json === null) this.#fill(this.#kind, "");
    else if (this.#value.json !== json) this.#fillWith(json);
    else this.#filled = field.value;
    if (json !== null) this.#isTypeChosen = false;
    return null;
  }
}

/** A value, in part at first where it is long. */
function valueBlock(json, most = SHOWN) {
  const full = displayed(json);
  const block = h("pre", { class: "value" }, full.length > most ? `${beginning(full, most)}…` : full);
  if (full.length <= most) return block;
  const all = h("button", { type: "button", class: "plain more", on: { click: () => {
    text(block, full);
    all.remove();
  } } }, `Show all (${bytes(sizeOf(json))})`);
  return h("div", { class: "long" }, block, all);
}
