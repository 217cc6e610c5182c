// The Leases view: a page of leases with their keys, and the locks of all leases.

import { age, attribute, byId, fill, h, hidden, isolated, number, plural, text } from "./dom.js";
import { credentials } from "./login.js";
import { linkTo } from "./navigation.js";
import { Poller } from "./poller.js";
import { previewOf } from "./row.js";
import { beginning, visibleKey } from "./values.js";

const MAX_POLL_MS = 10_000;
/** How many characters of a key or value are displayed. */
const MAX_CHARACTERS = 80;

/**
 * @typedef {{ key: string, key_base64?: string, start: string, length: number, bytes: boolean }} Item
 * @typedef {{ lease: string, ttl_ms: number, remaining_ms: number, key_count: number, keys: Item[] }} Lease
 * @typedef {{ process?: string | null, lease: string, fencing_token?: string }} Holder
 * @typedef {Holder & { name: string, holder: Item, waiting: number, held?: number, permits?: number, holders?: Holder[] }} Lock
 */

/**
 * @param {string} full
 * @returns {string} The text, truncated if it is long.
 */
function truncated(full) {
  return full.length > MAX_CHARACTERS ? `${beginning(full, MAX_CHARACTERS)}…` : full;
}

/**
 * @param {string} id A lease ID in decimal.
 * @returns {HTMLElement[]} The ID as our clients print it, and as etcdctl does.
 */
function leaseId(id) {
  return [h("code", {}, id), h("small", {}, `hex ${BigInt.asIntN(64, BigInt(id)).toString(16)}`)];
}

/**
 * @param {Item} item
 * @returns {HTMLElement} A link to the key, and the start of its value.
 */
function keyLine(item) {
  const name = isolated(truncated(visibleKey(item.key)));
  const href = linkTo("keys", { prefix: item.key, key: item.key });
  const value = h("span", { class: "preview" }, truncated(previewOf(item).shown));
  return h("p", {}, item.key_base64 ? h("code", {}, ...name) : h("a", { href }, ...name), " ", value);
}

/**
 * @param {Lock} lock
 * @returns {HTMLElement} Its table row. A holder is named by its process, or else by its value or key.
 */
function lockRow(lock) {
  // Nodes up to release 0.7 report only the oldest holder.
  const { name, holder, waiting, held = 1, permits = 1, holders = [lock] } = lock;
  const link = h("a", { href: linkTo("keys", { prefix: `${name}/` }) }, ...isolated(truncated(visibleKey(name))));
  const { kind, shown } = previewOf(holder);
  const label = kind === "null" ? "" : kind === "string" ? shown.replace(/^"|"$/g, "") : shown;
  const lines = holders.flatMap(({ process, lease, fencing_token: token }) => [
    h("code", {}, ...isolated(process ? visibleKey(process) : truncated(label || visibleKey(holder.key)))),
    h("small", {}, `Lease ${lease}${token === undefined ? "" : ` · fencing token ${token}`}`),
  ]);
  const more = held - holders.length;
  return h("tr", { "data-lock": name },
    h("th", { scope: "row" }, link),
    h("td", {}, `${number(waiting)} waiting`, permits > 1 ? h("small", {}, `${number(held)} of ${number(permits)} permits held`) : null),
    h("td", {}, ...lines, more > 0 ? h("small", {}, `and ${plural(more, "more holder", "more holders")}`) : null));
}

/** @returns {string} The qualifier for an empty list, from which a token's prefixes may hide items. */
function visibility() {
  return "Authorization" in credentials() ? " that your token can read" : "";
}

/**
 * @param {Lease} lease
 * @returns {HTMLElement} Its table row, without the remaining time.
 */
function leaseRow({ lease, ttl_ms: ttl, key_count: count, keys }) {
  const more = count - keys.length;
  const note = count === 0 ? `No keys${visibility()}` : `and ${plural(more, "more key", "more keys")}`;
  return h("tr", { "data-lease": lease },
    h("th", { scope: "row" }, ...leaseId(lease)),
    h("td", {}, h("span", { class: "remaining" }), h("small", {}, `TTL ${age(ttl)}`)),
    h("td", {}, ...keys.map(keyLine), count === 0 || more > 0 ? h("small", {}, note) : null));
}

export class Leases {
  #api;
  /** The last lease before the page that is displayed; null on the first page. */
  #after = null;
  #poller = new Poller("leases", MAX_POLL_MS);

  /** @param {import("./api.js").Api} api */
  constructor(api) {
    this.#api = api;
    byId("lock-prefix").addEventListener("input", () => this.open(this.#after));
  }

  /** @param {string | null} after The last lease before the page to display. */
  open(after) {
    this.#after = after;
    this.#poller.reset();
  }

  /** Reloads the page if that is due. Leases expire without any change that the event stream reports. */
  async poll() {
    await this.#poller.poll(async (signal) => this.#show(await this.#api.leases(this.#after, byId("lock-prefix").value, signal)));
  }

  /** @param {{ leases: Lease[], locks: Lock[], more: boolean, more_locks: boolean }} page */
  #show({ leases, locks, more, more_locks: hasMoreLocks }) {
    const prefix = byId("lock-prefix").value;
    const isFiltered = hasMoreLocks || prefix !== "";
    text(byId("no-locks"), isFiltered ? "No matching locks." : `No lock${visibility()} is held.`);
    text(byId("locks-scope"), hasMoreLocks ? "There are more locks: filter by name" : "");
    fill(byId("lock-rows"), locks, () => locks.map(lockRow));
    // The remaining times are updated in place, so that links keep the keyboard focus.
    fill(byId("lease-rows"), leases.map((lease) => ({ ...lease, remaining_ms: 0 })), () => leases.map(leaseRow));
    for (const [position, cell] of byId("lease-rows").querySelectorAll(".remaining").entries()) {
      text(cell, `in ${age(leases[position].remaining_ms)}`);
    }
    for (const [name, rows] of [["lock", locks], ["lease", leases]]) {
      hidden(byId(`${name}-rows`).parentElement, rows.length === 0);
      hidden(byId(`no-${name}s`), rows.length > 0);
    }
    hidden(byId("leases-first"), this.#after === null);
    hidden(byId("leases-next"), !more);
    if (more) attribute(byId("leases-next"), "href", linkTo("leases", { after: leases.at(-1).lease }));
  }
}
