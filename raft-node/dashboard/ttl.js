// The expiry of keys: parses the TTL field, and counts remaining times down.

import { age, h, text } from "./dom.js";

const UNIT_MS = { ms: 1, s: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000 };
const DURATION_PART = /(\d+(?:\.\d+)?)\s*(ms|min|[smhd])\s*/g;
/** The store's limit. */
const MAX_TTL_MS = 10 * 366 * UNIT_MS.d;

/**
 * @typedef {object} Expiry An existing lease, or the TTL for a new one.
 * @property {string} [lease]
 * @property {number} [ttlMs]
 * @property {number} [expiresAt] On the browser's clock.
 */

/**
 * @param {{ lease?: string, ttl_ms?: number, remaining_ms?: number }} item A key that was just listed.
 * @returns {Expiry | null} Null if the key does not expire.
 */
export function expiryOf({ lease, ttl_ms: ttlMs, remaining_ms: remaining }) {
  if (lease === undefined) return null;
  return { lease, ttlMs, expiresAt: remaining === undefined ? undefined : Date.now() + remaining };
}

/**
 * @param {string} input The text of the TTL field.
 * @returns {{ expiry?: Expiry | null, error?: string }} `expiry` is undefined to keep the key's lease, and null to detach it.
 */
export function parseTtl(input) {
  const duration = input.trim().toLowerCase();
  if (duration === "") return {};
  if (duration === "none") return { expiry: null };
  if (duration.replace(DURATION_PART, "") !== "") {
    return { error: `Invalid TTL “${input}”: use a duration with a unit, such as 30s, 10m or 1h30m, or “none”.` };
  }
  const parts = Array.from(duration.matchAll(DURATION_PART), ([, count, unit]) => count * UNIT_MS[unit]);
  const ttlMs = Math.round(parts.reduce((sum, part) => sum + part));
  if (ttlMs < 1 || ttlMs > MAX_TTL_MS) return { error: `Invalid TTL “${input}”: use 1 ms to 10 years, or “none”.` };
  return { expiry: { ttlMs } };
}

/**
 * @param {Expiry} expiry
 * @returns {string} When the key expires, such as "expires in 59 min".
 */
export function describeExpiry({ lease, ttlMs, expiresAt }) {
  const remaining = expiresAt === undefined ? ttlMs : expiresAt - Date.now();
  return remaining === undefined ? `expires with lease ${lease}` : `expires in ${age(remaining)}`;
}

/** The remaining time of a listed key. */
export class Countdown {
  element = h("span");
  /** @type {Expiry | null} */
  #expiry = null;

  /** @param {Expiry | null} expiry */
  set(expiry) {
    this.#expiry = expiry;
    this.element.title = expiry === null ? "" : `Lease ${expiry.lease}`;
    this.tick();
  }

  /** @returns {void} */
  tick() {
    text(this.element, this.#expiry === null ? "" : ` · ${describeExpiry(this.#expiry)}`);
  }
}
