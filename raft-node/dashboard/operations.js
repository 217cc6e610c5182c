// The form: setting, getting and deleting a key. It is hidden until the user edits or adds a key.
//
// A prompt is about the form as it was when its action began. Its buttons are gone while the form differs from that.

import { quoted, UNREAD, valueBlock } from "./changes.js";
import { attribute, byId, bytes, h, hidden, isolated, text } from "./dom.js";
import { base64ToText, drawEditor, textToBase64, toEditable } from "./editor.js";
import { Outcomes, paragraphs } from "./outcome.js";
import { parseTtl } from "./ttl.js";
import { formatted, kindOf, sizeOf, typed, visible } from "./values.js";

const MAX_KEY_BYTES = 4096;

const OUTDATED = "You have changed the form since. Start the action again to use it as it is now.";
const DOING = { set: "Setting", get: "Getting", delete: "Deleting" };

/**
 * @param {string} json A value.
 * @returns {boolean} Whether it is bytes.
 */
const isBytes = (json) => kindOf(json).kind === "bytes";

export class Operations {
  #changes;
  #outcomes = new Outcomes((outcome) => this.#show(outcome), () => (this.#submitted = this.#fields));
  /** The form's fields when the last action began. */
  #submitted = [];
  /** The outcome that is shown, and the elements for its buttons and for the note that replaces them. */
  #shown = null;
  /** The last use of Get, Set or Delete: `what` it was, the `value` that it writes, and whether it `isPending`. */
  #request = null;
  /** The format of `#filled`. */
  #filledFormat = "text";
  /** The key that was brought for editing. Its field shows it, but cannot hold line breaks. */
  #exactKey = null;
  /** The name, revision and lease of the key that the user saw last. The revision is null if the key was not set. */
  #seen = null;
  /** The text that the page last put into the value field. Any other text there is the user's. */
  #filled = "";
  /** Whether the user has changed "Store as bytes". Otherwise, an existing key keeps its type. */
  #isTypeChosen = false;
  /** Whether the user has selected a format since a value was last loaded or written. */
  #isFormatChosen = false;
  /** The `kind` and `asBytes` that the form had before it adopted the stored type of `key`, if it has. */
  #ownType = null;
  /** @type {(import("./editor.js").Editable & { key: string, json: string }) | null} The value that was last loaded. */
  #loaded = null;

  constructor(changes) {
    this.#changes = changes;
    this.form = byId("operations");
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.#submit(event.submitter?.value ?? "get");
    });
    this.form.addEventListener("input", ({ target }) => {
      // Such an error was about the earlier input.
      if (this.#shown?.outcome.level === "error" && this.#shown.outcome.actions.length === 0) hidden(byId("outcome"), true);
      if (target.name === "kind") this.#convert();
      this.#hint();
    });
    byId("format-json").addEventListener("click", () => {
      const { error } = this.#value;
      if (error !== undefined) return this.#refuse(error, byId("value"));
      byId("value").value = formatted(byId("value").value).join("\n");
      this.#hint();
    });
    this.form.addEventListener("change", ({ target }) => (this.#isFormatChosen ||= target.name === "kind"));
    byId("as-bytes").addEventListener("change", () => (this.#isTypeChosen = true));
    byId("key").addEventListener("input", () => {
      this.#exactKey = null;
      this.#restoreOwnType();
    });
    this.form.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey || event.target === byId("ttl"))) return;
      event.preventDefault();
      if (!byId("value").readOnly) this.#submit("set");
    });
    // The browser asks before it closes the page. A new login must not keep what the previous one has read.
    addEventListener("beforeunload", (event) => this.isTyped && byId("login").hidden && event.preventDefault());
    this.#hint();
  }

  /** Whether the user has typed a value that is not stored. An empty field has nothing to lose. */
  get isTyped() {
    return !["", this.#filled].includes(byId("value").value);
  }

  /** The key that was brought for editing; null if the form is for another. */
  get editedKey() {
    return this.#exactKey;
  }

  /** Loads the key that a link names, unless the form has it already. Returns whether the form has it now. */
  open(key, onDone) {
    if (key !== this.#key) this.edit(key, onDone);
    return key === this.#key;
  }

  /** Fills the form with a key of the store, to change its value. `onDone()` is called once the form has the key. */
  edit(key, onDone) {
    this.#unlessTyped(`Discard them and edit ${quoted(key)}`, async () => {
      this.#reset(key);
      onDone();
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

  /** @param {() => void} logOut Called once the form has nothing to lose. */
  beforeLogout(logOut) {
    this.#unlessTyped("Discard them and log out", () => {
      this.#reset(null);
      logOut();
    });
  }

  /** Another cluster has replaced the one that was read, and reuses its revisions and lease IDs. The text and the TTL stay. */
  forgetCluster() {
    this.#dismiss();
    if (!this.#seen?.revision) return;
    const ttlMs = this.#seen.lease?.ttlMs;
    this.#seen = { key: this.#seen.key, revision: 0, lease: ttlMs === undefined ? null : { ttlMs } };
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
    this.#dismiss();
    this.form.reset();
    byId("key").value = key ?? "";
    this.#exactKey = key;
    // Until its value is here, a set has to ask: no revision is 0.
    this.#seen = key === null ? null : { key, revision: 0 };
    this.#isTypeChosen = false;
    this.#ownType = null;
    this.#fill("text", "");
    hidden(byId("use"), false);
    byId("use").scrollIntoView({ block: "nearest" });
  }

  #dismiss() {
    this.#outcomes.cancel();
    this.#request = null;
    hidden(byId("outcome"), true);
  }

  get #fields() {
    return [this.#key, this.#kind, byId("value").value, byId("as-bytes").checked, byId("ttl").value];
  }

  /** Whether the form is as it was when the last action began. */
  get #isAsSubmitted() {
    return this.#fields.every((field, at) => field === this.#submitted[at]);
  }

  get #kind() {
    return this.form.elements.kind.value;
  }

  get #key() {
    return this.#exactKey ?? byId("key").value;
  }

  /**
   * @returns {{ json?: string, says?: string, error?: string }} The value in the form. A loaded value keeps its
   *   line endings and, unless it was edited, its exact encoding.
   */
  get #value() {
    const asBytes = byId("as-bytes").checked;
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
    this.#showPrompt();
  }

  /**
   * Rewrites a loaded value after a switch to or from Base64, so that it stands for the same bytes. Typed text
   * stays, because the switch may say which format it has.
   */
  #convert() {
    const field = byId("value");
    if (this.isTyped || (this.#filledFormat === "base64") === (this.#kind === "base64")) return;
    const isCrlf = this.#loaded?.key === this.#key && this.#loaded.isCrlf;
    const converted = this.#kind === "base64" ? textToBase64(field.value, isCrlf) : base64ToText(field.value, isCrlf);
    if (converted === null) {
      this.form.elements.kind.value = this.#filledFormat;
      this.#refuse("The Base64 was not converted, because it does not stand for text that can be edited. To enter text, clear it first.", field);
      return;
    }
    field.value = converted;
    this.#markUnedited();
  }

  #fill(kind, value, loaded = null) {
    this.#loaded = loaded;
    if (loaded !== null) this.#ownType = null;
    this.#isFormatChosen = false;
    this.form.elements.kind.value = kind;
    const field = byId("value");
    field.value = value;
    // The field has line breaks of its own.
    this.#markUnedited();
    this.#hint();
  }

  #markUnedited() {
    this.#filled = byId("value").value;
    this.#filledFormat = this.#kind;
  }

  /** Puts a value into the form, in the form in which setting it again changes nothing. */
  #fillWith(json) {
    const editable = toEditable(json);
    byId("as-bytes").checked = editable.isBytes;
    this.#isTypeChosen = false;
    this.#fill(editable.format, editable.text, { ...editable, key: this.#key, json });
  }

  async #submit(what) {
    // A second write would conflict with the first.
    if (this.#request?.isPending && this.#request.what === what && this.#isAsSubmitted) return;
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
    const seen = this.#seen?.key === key ? this.#seen.revision : UNREAD;
    const seenLease = seen === UNREAD ? null : (this.#seen.lease ?? null);
    const request = { what, value, isPending: true };
    this.#request = request;
    await this.#outcomes.run(`${DOING[what]} ${quoted(key)} …`, () => {
      if (what === "get") return this.#changes.get(key);
      if (what === "delete") return this.#changes.delete(key, seen, seenLease);
      return this.#changes.set(key, () => request.value, seen, expiry, { seenLease });
    }).finally(() => (request.isPending = false));
  }

  /** Selects the type of a stored value in the form, unless the user has chosen a type. */
  #keepType(json) {
    if (this.#isTypeChosen) return;
    this.#ownType ??= { key: this.#key, kind: this.#kind, asBytes: byId("as-bytes").checked };
    byId("as-bytes").checked = isBytes(json);
    const isDefaultFormat = this.#kind === "text" && !this.#isFormatChosen;
    if (isDefaultFormat && !["bytes", "string"].includes(kindOf(json).kind)) this.form.elements.kind.value = "json";
  }

  /** A key that the user has not read keeps its type too. The form shows that before the user confirms. */
  #adoptType(existing) {
    const isRead = this.#seen?.key === this.#key && this.#seen.revision;
    if (isRead || this.#request === null || !this.#isAsSubmitted) return;
    this.#keepType(existing);
    this.#submitted = this.#fields;
    const { json, error } = this.#value;
    this.#request.value = { json, error: error && `${quoted(this.#key)} holds JSON. Enter valid JSON, or select Text to store a string.` };
  }

  /** The form's value is stored. What the user has chosen becomes the form's own type, but an adopted type does not. */
  #settleType() {
    if (this.#ownType !== null && this.#isFormatChosen) this.#ownType.kind = this.#kind;
    if (this.#ownType !== null && this.#isTypeChosen) this.#ownType.asBytes = byId("as-bytes").checked;
    this.#isTypeChosen = false;
    this.#isFormatChosen = false;
  }

  /** An adopted type does not apply to another key. */
  #restoreOwnType() {
    if (this.#ownType === null || this.#ownType.key === this.#key) return;
    if (!this.#isFormatChosen) this.form.elements.kind.value = this.#ownType.kind;
    if (!this.#isTypeChosen) byId("as-bytes").checked = this.#ownType.asBytes;
    this.#ownType = null;
  }

  #refuse(why, field) {
    this.#show({ level: "error", title: why, lines: [], actions: [], entry: null });
    field.focus();
  }

  /** Shows what came of it. */
  #show(outcome) {
    // A TTL applies to one write.
    if (outcome.entry?.isWritten && this.#isAsSubmitted) byId("ttl").value = "";
    if (outcome.existing) this.#adoptType(outcome.existing);
    const value = outcome.entry === null ? null : this.#take(outcome.entry);
    const element = byId("outcome");
    const hadFocus = element.contains(document.activeElement);
    hidden(element, false);
    attribute(element, "data-level", outcome.level);
    const buttons = this.#outcomes.buttons(outcome);
    const next = buttons.length === 0 ? [] : [h("div", { class: "next" }, ...buttons), h("p", { hidden: true }, OUTDATED)];
    element.replaceChildren(h("p", { class: "title" }, ...isolated(visible(outcome.title))), ...(value ?? []), ...paragraphs(outcome), ...next);
    this.#shown = { outcome, next };
    this.#hint();
    // Keep the keyboard focus.
    if (hadFocus) (buttons[0] ?? element).focus({ preventScroll: true });
    if (outcome.level !== "busy") element.scrollIntoView({ block: "nearest" });
  }

  /** Undo is about a finished write, whatever the form has now. The text of a prompt stays, for merging two values. */
  #showPrompt() {
    if (!this.#shown?.next.length || this.#shown.outcome.level === "done") return;
    const [buttons, note] = this.#shown.next;
    hidden(buttons, !this.#isAsSubmitted);
    hidden(note, this.#isAsSubmitted);
  }

  /**
   * Brings the form up to what a key is now known to have. Where the user has typed a value that is not stored, that
   * stays, and the stored one is returned to be shown beside it.
   */
  #take({ key, json, revision, lease }) {
    if (key !== this.#key) return null;
    this.#seen = { key, revision, lease };
    const field = byId("value");
    if (json !== null) this.#keepType(json);
    const isTyped = this.isTyped && this.#value.json !== json;
    if (isTyped) {
      if (json === null) return null;
      const click = () => this.#unlessTyped("Discard them and edit the stored value", () => {
        this.#dismiss();
        this.#fillWith(json);
        field.focus({ preventScroll: true });
      });
      return [valueBlock(json), h("button", { type: "button", on: { click } }, "Edit this value")];
    }
    if (json === null) this.#fill(this.#kind, "");
    else if (this.#value.json !== json) this.#fillWith(json);
    else this.#markUnedited();
    if (json === this.#loaded?.json) this.#loaded.key = key;
    if (json !== null) this.#settleType();
    return null;
  }
}
