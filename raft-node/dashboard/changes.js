// Reading and changing a key, and what came of it.
//
// The page reads a key before it changes it. If the key is not as the user saw it, the page asks. The write happens
// only if the key is still as it was read, so the page knows what it replaced, and offers to put that back. A key keeps
// its lease.
//
// Each change returns an outcome: `level` (done, missing, ask, unsure, error), a `title`, `lines` of text or elements,
// and `actions`, each a label and a function that leads to the next outcome. `entry` is what the key has now, as far
// as that is known. A question about replacing a value has that value in `existing`.

import { newName, Unreachable } from "./api.js";
import { age, bytes, h, text } from "./dom.js";
import { describeExpiry } from "./ttl.js";
import { becomesBytes, beginning, displayed, kindOf, sizeOf, visibleKey } from "./values.js";

/** Longer values are shown in part at first. */
const SHOWN = 2000;

const AGAIN = "Retry";
const OVERWRITE = "Overwrite";
const UNDO = "Undo anyway";
const DELETE = "Delete anyway";
/** Offered if another client keeps changing the key. */
const WHATEVER = "Force";
/** How often a write that needs no question is tried while others change the key. */
const TRIES = 10;
const KEEP = "Set without expiry";

/** Stands for the revision of a key that the user has not read, and so must not replace without being asked. */
export const UNREAD = Symbol("unread");

export class Changes {
  #api;
  #changed;

  /** `changed` is called when a write was acknowledged. */
  constructor(api, changed) {
    this.#api = api;
    this.#changed = changed;
  }

  async get(key) {
    const again = [[AGAIN, () => this.get(key)]];
    try {
      const entry = { key, ...(await this.#api.get(key)) };
      if (entry.json === null) return outcome("missing", `${quoted(key)} is not set`, [], { entry });
      return outcome("done", `${quoted(key)} is ${withArticle(entry.json)}`, [`Revision ${entry.revision}.${ending(entry.lease)}`], { entry });
    } catch (error) {
      return failed(error, false, again);
    }
  }

  /**
   * Sets a key to a JSON text, or to the `{ json, error }` that a function returns just before the write.
   * `seen` is the revision that the user saw: null for a key that was not set, UNREAD, or undefined
   * for any. `seenLease` is the lease that the user saw. `lease` is an Expiry (ttl.js), or null for none; by default,
   * the key keeps its lease, or `seenLease` if the key is gone. `label` is for the button that confirms a conflict.
   */
  set(key, json, seen, lease, { seenLease = null, label = OVERWRITE } = {}) {
    const change = (before, shown) => {
      const value = typeof json === "function" ? json() : { json };
      if (value.error !== undefined) return outcome("error", value.error, []);
      if (becomesBytes(value.json)) {
        const reason = "An object whose only field is $base64 stands for bytes. Add another field.";
        return outcome("error", `${quoted(key)} was not set`, [reason]);
      }
      const kept = shown.json === null ? seenLease : shown.lease;
      const restart = (end) => this.set(key, json, before.revision, end, { seenLease: before.lease, label });
      return this.#set(key, value.json, before, lease === undefined ? kept : lease, newName(), restart);
    };
    const ofTtl = `${label} ${lease === undefined ? "keeps" : "replaces"} that.`;
    return this.#change({ key, label, change, ofTtl }, seen, seenLease);
  }

  /** Deletes a key; `seen` and `seenLease` as above. */
  delete(key, seen, seenLease = null) {
    const change = (before) => this.#delete(key, before, newName());
    return this.#change({ key, label: DELETE, change, ofTtl: "" }, seen, seenLease);
  }

  /**
   * `request.change(before, shown)` changes a key that is as in `before`. It leads to null if the key is not so any
   * more. `shown` is the key as the user knows it. `asked` is the key as the last prompt has shown it, if there was one.
   */
  async #change(request, seen, seenLease, asked = null) {
    const { key, label, change } = request;
    let before;
    for (let tries = 0; ; tries += 1) {
      try {
        before = { key, ...(await this.#api.get(key)) };
      } catch (error) {
        return failed(error, false, [[AGAIN, () => this.#change(request, seen, seenLease, asked)]]);
      }
      if (before.json === null && label === DELETE) {
        return outcome("missing", `${quoted(key)} does not exist`, ["Nothing was deleted."], { entry: before });
      }
      if (tries === TRIES || ![undefined, before.revision].includes(seen === UNREAD ? null : seen)) break;
      const done = await change(before, asked ?? before);
      if (done !== null) return done;
    }
    const unread = label === DELETE ? "has a value that you have not read" : "already exists";
    const title = `${quoted(key)} ${seen === UNREAD ? unread : "has changed since you read it"}`;
    const lines = before.json === null ? ["It was deleted."] : [`Revision ${before.revision} set it to:`, valueBlock(before.json)];
    const ttl = describeTtl(before, seenLease, seen === UNREAD);
    if (ttl !== null) lines.push(`${ttl} ${request.ofTtl}`.trim());
    const action = asked === null
      ? [label, () => this.#change(request, before.revision, before.lease, before)]
      : [WHATEVER, () => this.#change(request, undefined, before.lease, before)];
    return outcome("ask", title, lines, { actions: [action], existing: label === OVERWRITE ? before.json : null });
  }

  /** `restart(lease)` begins the change again, if a retry finds that the key has changed. */
  async #set(key, json, before, lease, name, restart) {
    const retry = async (end, again) => (await this.#set(key, json, before, end, again, restart)) ?? restart(end);
    try {
      const { revision } = await this.#api.set(key, json, lease, before.revision, name);
      this.#changed();
      const entry = { key, json, revision, lease, isWritten: true };
      const lines = [`Committed at revision ${revision}.${ending(lease)}`];
      if (before.json === null || (before.json === json && lease === before.lease)) return outcome("done", `Set ${quoted(key)}`, lines, { entry });
      const actions = [["Undo", () => this.set(key, before.json, revision, before.lease, { seenLease: lease, label: UNDO })]];
      return outcome("done", `Set ${quoted(key)}`, [...lines, "Previous value:", valueBlock(before.json)], { entry, actions });
    } catch (error) {
      if (error.code === "condition_failed") return null;
      if (error.code === "lease_not_found") {
        const lines = [`Its lease, ${lease.lease}, no longer exists.`];
        const actions = [[KEEP, () => retry(null, newName())]];
        const { ttlMs } = lease;
        if (ttlMs !== undefined) actions.unshift([`Set with a TTL of ${age(ttlMs)}`, () => retry({ ttlMs }, newName())]);
        return outcome("ask", `${quoted(key)} was not set`, lines, { actions });
      }
      return failed(error, true, [[AGAIN, () => retry(lease, name)]]);
    }
  }

  async #delete(key, before, name) {
    const retry = async () => (await this.#delete(key, before, name)) ?? this.delete(key, before.revision, before.lease);
    try {
      const { revision } = await this.#api.delete(key, before.revision, name);
      this.#changed();
      const entry = { key, json: null, revision: null, lease: null };
      const actions = [["Undo", () => this.set(key, before.json, null, before.lease, { label: UNDO })]];
      return outcome("done", `Deleted ${quoted(key)}`, [`Revision ${revision}.`], { entry, actions, revision });
    } catch (error) {
      if (error.code === "condition_failed") return null;
      return failed(error, true, [[AGAIN, retry]]);
    }
  }
}

function outcome(level, title, lines, more) {
  return { level, title, lines, actions: [], entry: null, ...more };
}

/** Turns an error into an outcome. `isWrite`: the request may have happened although no answer came. */
function failed(error, isWrite, actions) {
  const unsure = "The write may or may not have been applied. A retry is safe: it is applied at most once.";
  if (error instanceof Unreachable) {
    const isUnsure = isWrite && error.maybe;
    return outcome(isUnsure ? "unsure" : "error", "The request got no response", [isUnsure ? unsure : "Nothing was changed."], { actions });
  }
  if (error.status === undefined) throw error;
  // A proxy responds with 502 if it has lost the node, perhaps after the request.
  if (isWrite && [502, 504].includes(error.status)) {
    return outcome("unsure", error.status === 504 ? "Timed out" : error.message, [unsure, error.detail], { actions });
  }
  const isBusy = error.status === 429 || error.status >= 500;
  return outcome("error", error.message, [error.detail], { actions: isBusy ? actions : [] });
}

/** What a prompt says about the expiry of a key; null if it has none, and had none. */
function describeTtl({ json, lease }, seenLease, isUnread) {
  if (lease === null) return json === null || seenLease === null ? null : "It no longer expires.";
  return `It ${isUnread || lease.lease === seenLease?.lease ? "" : "now "}${describeExpiry(lease)}.`;
}

const ending = (lease) => (lease === null ? "" : ` The key ${describeExpiry(lease)}.`);

export const quoted = (key) => `“${visibleKey(key.length > 60 ? `${beginning(key, 60)}…` : key)}”`;

function withArticle(json) {
  const { kind } = kindOf(json);
  return { null: "null", bytes: "bytes", object: "an object", array: "an array" }[kind] ?? `a ${kind}`;
}

/** A value, in part at first where it is long. */
export function valueBlock(json, most = SHOWN) {
  const full = displayed(json);
  const block = h("pre", { class: "value" }, full.length > most ? `${beginning(full, most)}…` : full);
  if (full.length <= most) return block;
  const all = h("button", { type: "button", class: "plain more", on: { click: () => {
    text(block, full);
    all.remove();
  } } }, `Show all (${bytes(sizeOf(json))})`);
  return h("div", { class: "long" }, block, all);
}
