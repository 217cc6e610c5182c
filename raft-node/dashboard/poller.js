// Reloads a listing whose changes the event stream does not report.

import { Refused, Unreachable } from "./api.js";
import { byId, text } from "./dom.js";

/** The minimum delay between two requests. */
const POLL_MS = 1000;
/** After a slow request, the delay is this many times its duration, up to a maximum. */
const BACKOFF = 20;

export class Poller {
  #name;
  #maxDelayMs;
  /** @type {AbortController | null} */
  #request = null;
  #dueAt = 0;

  /**
   * @param {string} name What is listed. Failures appear in the element `NAME-problem`.
   * @param {number} maxDelayMs
   */
  constructor(name, maxDelayMs) {
    this.#name = name;
    this.#maxDelayMs = maxDelayMs;
  }

  /** Cancels the current request, and makes the next one due. */
  reset() {
    this.#request?.abort();
    this.#request = null;
    this.#dueAt = 0;
  }

  /** @param {(signal: AbortSignal) => Promise<void>} reload It is called if a request is due. */
  async poll(reload) {
    if (this.#request !== null || Date.now() < this.#dueAt || document.hidden) return;
    const request = new AbortController();
    const startedAt = Date.now();
    const problem = byId(`${this.#name}-problem`);
    this.#request = request;
    try {
      await reload(request.signal);
      text(problem, "");
      this.#dueAt = Date.now() + Math.min(Math.max(POLL_MS, BACKOFF * (Date.now() - startedAt)), this.#maxDelayMs);
    } catch (error) {
      if (request.signal.aborted) return;
      if (!(error instanceof Refused || error instanceof Unreachable)) throw error;
      const reason = error.status < 500 ? error.detail : "the last request has failed";
      text(problem, `The ${this.#name} cannot be updated: ${reason}`);
      this.#dueAt = Date.now() + POLL_MS;
    } finally {
      if (this.#request === request) this.#request = null;
    }
  }
}
