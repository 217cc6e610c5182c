// Hides the actions that the access token does not allow. The nodes enforce the permissions in any case.

import { Refused, Unreachable } from "./api.js";
import { attribute, byId, hidden, text } from "./dom.js";

/** The delay before a failed request is retried. */
const RETRY_MS = 2000;

/**
 * @typedef {object} Allowed
 * @property {string | null} token The token's name; null for the root token, or without one.
 * @property {boolean} write
 * @property {boolean} backup
 * @property {boolean} manage
 */

export class Permissions {
  #api;
  #onChange;
  /** When to send the next request. Infinity once the current token's permissions are known. */
  #dueAt = 0;

  /**
   * @param {import("./api.js").Api} api
   * @param {(allowed: Allowed) => void} onChange
   */
  constructor(api, onChange) {
    this.#api = api;
    this.#onChange = onChange;
  }

  /** Loads the permissions, unless they are known. */
  async load() {
    if (Date.now() < this.#dueAt) return;
    this.#dueAt = Infinity;
    try {
      this.#show(await this.#api.permissions());
    } catch (error) {
      if (!(error instanceof Refused || error instanceof Unreachable)) throw error;
      this.#dueAt = Date.now() + RETRY_MS;
    }
  }

  /** @param {Allowed} allowed */
  #show(allowed) {
    attribute(document.body, "data-read-only", String(!allowed.write));
    attribute(document.body, "data-may-browse", String(allowed.backup));
    byId("value").readOnly = !allowed.write;
    text(byId("read-only"), allowed.write ? "" : `The token ${allowed.token} is read-only.`);
    hidden(byId("manage"), !allowed.manage && !allowed.backup);
    this.#onChange(allowed);
  }
}
