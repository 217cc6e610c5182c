// The form: setting, getting and deleting a key. It is hidden until the user edits or adds a key.

import { quoted, UNREAD } from "./changes.js";
import { attribute, byId, bytes, h, hidden, isolated, text } from "./dom.js";
import { drawEditor, toEditable } from "./editor.js";
import { actOnce, Outcomes, paragraphs } from "./outcome.js";
import { parseTtl } from "./ttl.js";
import { beginning, displayed, formatted, kindOf, sizeOf, typed, visible } from "./values.js";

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
  /** Whether the user has selected a format since a value was last loaded or written. */
  #isFormatChosen = false;
  /** @type {(import("./editor.js").Editable & { key: string, json: string }) | null} The value that was last loaded. */
  #loaded = null;

  constructor(changes) {
    this.#changes = changes;
    this.form = byId("operations");
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.#submit(event.submitter?.value ?? "get");
    });
    for (const id of ["do-set", "do-delete"]) actOnce(byId(id));
    this.form.addEventListener("input", () => this.#hint());
    byId("format-json").addEventListener("click", () => {
      const { error } = this.#value;
      if (error !== undefined) return this.#refuse(error, byId("value"));
      byId("value").value = formatted(byId("value").value).join("\n");
      this.#hint();
    });
    this.form.addEventListener("change", ({ target }) => (this.#isFormatChosen ||= target.name === "kind"));
    byId("as-bytes").addEventListener("change", () => (this.#isTypeChosen = true));
    byId("key").addEventListener("input", () => (this.#exactKey = null));
    this.form.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey || event.target === byId("ttl"))) return;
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
  edit(key) {
    this.#unlessTyped(`Discard them and edit ${quoted(key)}`, async () => {
      this.#reset(key);
      await this.#outcomes.run(`${DOING.get} ${quoted(key)} …`, () => this.#changes.get(key));
      if (this.#key === key) byId("value").focus({ preventScroll: true });
    });
  }

  /** @param {() => void} onDone Called once the form is empty. */
  create(onDone) {
    this.#unlessTyped("Discard them and add a key", () => {
      this.#reset(null);
      byId("key").focus({ preventScroll: true });
      onDone();
    });
  }

  /** @param {() => void} onDone Called once the form is hidden. */
  close(onDone) {
    this.#unlessTyped("Discard them and close", () => {
      this.#reset(null);
      hidden(byId("use"), true);
      byId(byId("value").readOnly ? "prefix" : "new-key").focus();
      onDone();
    });
  }

  /** Runs `action`, but asks first if it would discard the user's text. */
  #unlessTyped(label, action) {
    if (!this.isTyped) return void action();
    const actions = [[label, action]];
    this.#outcomes.run("", () => ({ level: "ask", title: "You have unsaved changes", lines: [], actions, entry: null }))
      .then(() => byId("outcome").focus({ preventScroll: true }));
  }

  /** @param {string | null} key Shows the form with only this key, or with nothing. */
  #reset(key) {
    this.#outcomes.cancel();
    this.form.reset();
    byId("key").value = key ?? "";
    this.#exactKey = key;
    // Until its value is here, a set has to ask: no revision is 0.
    this.#seen = key === null ? null : { key, revision: 0 };
    this.#isTypeChosen = false;
    this.#fill("text", "");
    hidden(byId("outcome"), true);
    hidden(byId("use"), false);
    byId("use").scrollIntoView({ block: "nearest" });
  }

  get #kind() {
    return this.form.elements.kind.value;
  }

  get #key() {
    return this.#exactKey ?? byId("key").value;
  }

  /** @returns {{ json?: string, says?: string, error?: string }} The value in the form. */
  get #value() {
    return this.#valueAs(byId("as-bytes").checked);
  }

  /**
   * @param {boolean} asBytes
   * @returns {{ json?: string, says?: string, error?: string }} A loaded value keeps its line endings and, unless it
   *   was edited, its exact encoding.
   */
  #valueAs(asBytes) {
    const input = byId("value").value;
    const loaded = this.#loaded;
    const isUnchanged = loaded?.text === input && loaded.format === this.#kind && loaded.isBytes === asBytes;
    const isCrlf = loaded?.isCrlf && this.#kind !== "base64" && (isUnchanged || loaded.key === this.#key);
    const value = typed(this.#kind, isCrlf ? input.replaceAll("\n", "\r\n") : input, asBytes);
    if (isUnchanged) value.json = loaded.json;
    if (isCrlf) value.says &&= `${value.says}, with CRLF line endings`;
    return value;
  }

  #hint() {
    const value = byId("value").value;
    const untouched = value === "" && byId("key").value === "";
    const { json, says, error } = this.#value;
    hidden(byId("as-bytes-field"), this.#kind === "base64");
    hidden(byId("format-json"), this.#kind !== "json");
    drawEditor(this.#kind, untouched ? undefined : error);
    const isNew = this.#seen?.key !== this.#key || this.#seen.revision === null;
    text(byId("operations-title"), isNew ? "New key" : "Edit key");
    attribute(byId("ttl"), "placeholder", isNew ? "none" : "unchanged");
    const hint = byId("stored-as");
    text(hint, untouched ? "Enter gets the key, Ctrl+Enter sets it" : visible(error ?? says));
    attribute(hint, "data-error", String(!untouched && json === undefined));
  }

  #fill(kind, value, loaded = null) {
    this.#loaded = loaded;
    this.#isFormatChosen = false;
    this.form.elements.kind.value = kind;
    const field = byId("value");
    field.value = value;
    // The field has line breaks of its own.
    this.#filled = field.value;
    this.#hint();
  }

  /** Puts a value into the form, in the form in which setting it again changes nothing. */
  #fillWith(json) {
    const editable = toEditable(json);
    byId("as-bytes").checked = editable.isBytes;
    this.#isTypeChosen = false;
    this.#fill(editable.format, editable.text, { ...editable, key: this.#key, json });
  }

  #submit(what) {
    const key = this.#key;
    const size = sizeOf(key);
    if (size === 0 || size > MAX_KEY_BYTES) {
      const why = size === 0 ? "Enter a key." : `The key has ${bytes(size)}: at most ${MAX_KEY_BYTES} are accepted.`;
      this.#refuse(why, byId("key"));
      return;
    }
    const value = this.#value;
    if (what === "set" && value.json === undefined) {
      this.#refuse(value.error, byId("value"));
      return;
    }
    const { expiry, error } = parseTtl(byId("ttl").value);
    if (what === "set" && error !== undefined) {
      this.#refuse(error, byId("ttl"));
      return;
    }
    const seen = this.#seen?.key === key ? this.#seen.revision : undefined;
    const replacing = this.#keepingType();
    this.#outcomes.run(`${DOING[what]} ${quoted(key)} …`, () => {
      if (what === "get") return this.#changes.get(key);
      return what === "set" ? this.#changes.set(key, replacing, seen === undefined ? UNREAD : seen, expiry) : this.#changes.delete(key, seen);
    });
  }

  /**
   * @returns {(old: string | null) => { json?: string, error?: string }} Converts the form's text to the type of the
   *   value that it replaces, unless the user has chosen a type.
   */
  #keepingType() {
    const [key, input, value] = [this.#key, byId("value").value, this.#value];
    if (this.#isTypeChosen) return () => value;
    const [asBytes, asJson] = [this.#valueAs(true), this.#valueAs(false)];
    const isDefaultFormat = this.#kind === "text" && !this.#isFormatChosen;
    return (old) => {
      if (old === null) return value;
      if (isBytes(old)) return asBytes;
      if (!isDefaultFormat || kindOf(old).kind === "string") return asJson;
      if (key === this.#key) this.form.elements.kind.value = "json";
      this.#hint();
      const { json, error } = typed("json", input);
      return { json, error: error && `${quoted(key)} holds JSON. Enter valid JSON, or select Text to store a string.` };
    };
  }

  #refuse(why, field) {
    this.#show({ level: "error", title: why, lines: [], actions: [], entry: null });
    field.focus();
  }

  /** Shows what came of it. */
  #show(outcome) {
    const value = outcome.entry === null ? null : this.#take(outcome.entry);
    // A TTL applies to one write.
    if (outcome.entry?.isWritten) byId("ttl").value = "";
    const element = byId("outcome");
    const hadFocus = element.contains(document.activeElement);
    hidden(element, false);
    attribute(element, "data-level", outcome.level);
    const buttons = this.#outcomes.buttons(outcome);
    const next = buttons.length === 0 ? [] : [h("div", { class: "next" }, ...buttons)];
    element.replaceChildren(h("p", { class: "title" }, ...isolated(visible(outcome.title))), ...(value ?? []), ...paragraphs(outcome), ...next);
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
    if (json === this.#loaded?.json) this.#loaded.key = key;
    if (json !== null) this.#isTypeChosen = this.#isFormatChosen = false;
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
