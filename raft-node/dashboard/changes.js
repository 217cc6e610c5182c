// Reading and changing a key, and what came of it.
//
// The page reads a key before it changes it. If the key is not as the user saw it, the page asks. The write happens
// only if the key is still as it was read, so the page knows what it replaced, and offers to put that back. A key keeps
// its lease.
//
// Each change returns an outcome: `level` (done, missing, ask, unsure, error), a `title`, `lines` of text or elements,
// and `actions`, each a label and a function that leads to the next outcome. `entry` is what the key has now, as far
// as that is known.

import { newName, Unreachable } from "./api.js";
import { h } from "./dom.js";
import { beginning, displayed, kindOf, visibleKey } from "./values.js";

/** So much is shown of a value that was replaced. */
const SHOWN = 300;

const AGAIN = "Try again";
const OVERWRITE = "Overwrite it";
const DELETE = "Delete it all the same";
/** Offered if another client keeps changing the key. */
const WHATEVER = "Do it, whatever the key has by then";
/** How often a write that needs no question is tried while others change the key. */
const TRIES = 10;
const KEEP = "Set it without a lease";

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
      return outcome("done", `${quoted(key)} is ${withArticle(entry.json)}`, [`Revision ${entry.revision}.`, ending(entry.lease)], { entry });
    } catch (error) {
      return failed(error, false, again);
    }
  }

  /**
   * Sets a key to a JSON text, or to what a function returns for its current one (null if it is not set).
   * `seen` is the revision that the user saw: null for a key that was not set, undefined
   * where he did not look. `lease` is the one with which the key ends; by default, the one that it has.
   */
  set(key, json, seen, lease) {
    const valueFor = (before) => (typeof json === "function" ? json(before.json) : json);
    const change = (before) => this.#set(key, valueFor(before), before, lease === undefined ? before.lease : lease, newName());
    return this.#change(key, seen, OVERWRITE, change);
  }

  /** Deletes a key; `seen` as above. */
  delete(key, seen) {
    return this.#change(key, seen, DELETE, (before) => this.#delete(key, before, newName()));
  }

  /** `change(before)` changes a key that is as in `before`. It leads to null if the key is not so any more. */
  async #change(key, seen, label, change, wasAsked = false) {
    let before;
    for (let tries = 0; ; tries += 1) {
      try {
        before = { key, ...(await this.#api.get(key)) };
      } catch (error) {
        return failed(error, false, [[AGAIN, () => this.#change(key, seen, label, change, wasAsked)]]);
      }
      if (before.json === null && label === DELETE) {
        return outcome("missing", `${quoted(key)} was not there`, ["Nothing had to be deleted."], { entry: before });
      }
      if (tries === TRIES || ![undefined, before.revision].includes(seen)) break;
      const done = await change(before);
      if (done !== null) return done;
    }
    const title = `${quoted(key)} has changed since you read it`;
    const lines = before.json === null ? ["It was deleted."] : [`Revision ${before.revision} set it to:`, excerpt(before.json)];
    const action = wasAsked
      ? [WHATEVER, () => this.#change(key, undefined, label, change, true)]
      : [label, () => this.#change(key, before.revision, label, change, true)];
    return outcome("ask", title, lines, { actions: [action] });
  }

  async #set(key, json, before, lease, name) {
    const retry = async (end, again) =>
      (await this.#set(key, json, before, end, again)) ?? this.set(key, json, before.revision, end);
    try {
      const { revision } = await this.#api.set(key, json, lease, before.revision, name);
      this.#changed();
      const entry = { key, json, revision };
      const lines = [`Revision ${revision}: a majority has it on disk.`, ending(lease)];
      if (before.json === null || before.json === json) return outcome("done", `Set ${quoted(key)}`, lines, { entry });
      const actions = [["Undo", () => this.set(key, before.json, revision)]];
      return outcome("done", `Set ${quoted(key)}`, [...lines, "It replaced:", excerpt(before.json)], { entry, actions });
    } catch (error) {
      if (error.code === "condition_failed") return null;
      if (error.code === "lease_not_found") {
        const lines = [`Lease ${lease} has ended. Without one, the key stays until somebody deletes it.`];
        const actions = [[KEEP, () => retry(null, newName())]];
        return outcome("ask", `${quoted(key)} was not set`, lines, { actions });
      }
      return failed(error, true, [[AGAIN, () => retry(lease, name)]]);
    }
  }

  async #delete(key, before, name) {
    const retry = async () => (await this.#delete(key, before, name)) ?? this.delete(key, before.revision);
    try {
      const { revision } = await this.#api.delete(key, before.revision, name);
      this.#changed();
      const entry = { key, json: null, revision: null };
      const actions = [["Undo", () => this.set(key, before.json, null, before.lease)]];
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
  const unsure = "The write may or may not have happened. Trying again sends the same write, which happens once.";
  if (error instanceof Unreachable) {
    const isUnsure = isWrite && error.maybe;
    return outcome(isUnsure ? "unsure" : "error", "No node could be reached", [isUnsure ? unsure : "Nothing was changed."], { actions });
  }
  if (error.status === undefined) throw error;
  if (isWrite && error.status === 504) return outcome("unsure", "No answer in time", [unsure, error.detail], { actions });
  const isBusy = [429, 503, 504].includes(error.status);
  return outcome("error", error.message, [error.detail], { actions: isBusy ? actions : [] });
}

const ending = (lease) => (lease === null ? "" : `The key ends with lease ${lease}.`);

export const quoted = (key) => `“${visibleKey(key.length > 60 ? `${beginning(key, 60)}…` : key)}”`;

function withArticle(json) {
  const { kind } = kindOf(json);
  return { null: "null", bytes: "bytes", object: "an object", array: "an array" }[kind] ?? `a ${kind}`;
}

/** How a value begins. */
function excerpt(json) {
  const start = displayed(kindOf(json).kind === "bytes" ? json : json.slice(0, 6 * SHOWN));
  return h("pre", { class: "value" }, start.length > SHOWN ? `${beginning(start, SHOWN)}…` : start);
}
