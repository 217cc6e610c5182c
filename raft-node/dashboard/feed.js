// The stream of events, from whichever node lives.
//
// A page that a node served goes on with another one when that node is gone: it remembers the members'
// addresses from the stream. A page that came through a proxy, or was served alone, has one place to go, and waits for it.
//
// Browsers allow six connections to a server, for all pages together. So a hidden page keeps none: it looks for a
// moment now and then, for the sake of its title.

import { eventsOf } from "./events.js";
import { credentials } from "./login.js";
import { Patches } from "./patches.js";
import { HERE, isFrom, pageOf } from "./place.js";

const PATH = "api/dashboard/events?changes";
/** A stream that says nothing for this long is given up: events come at least every 400 ms. */
const SILENCE_MS = 1200;
/** The pauses after rounds in which no node answered. */
const PAUSES_MS = [200, 400, 800, 1000];
/** How often a hidden page looks. */
const GLANCE_MS = 30_000;
/** A node that knows no leader for this long may be cut off: others are asked, again after as long. */
const LEADERLESS_MS = 1500;

export class Feed {
  #listener;
  /** The handle that ends the present stream. */
  #source = null;
  /** Whether the nodes refuse this page until it has another token. */
  #refused = false;
  #timer = 0;
  #failed = [];
  #rounds = 0;
  #up = new Map();
  #served = false;
  #ledAt = 0;
  #patches = new Patches();
  /** The origins that the page's security policy has blocked. It names only the members at the time of the load. */
  #blocked = new Set();

  /** The page of the node that sends the stream. */
  base = HERE;
  /** Pages by the name of their node, if this page may use them. */
  pages = new Map();

  /** `listener`: onEvent(event), onLost(id | null), onWaiting(), onRefused(reason). */
  constructor(listener) {
    this.#listener = listener;
  }

  start() {
    document.addEventListener("securitypolicyviolation", ({ effectiveDirective, blockedURI }) => {
      if (effectiveDirective === "connect-src" && URL.canParse(blockedURI)) this.#blocked.add(new URL(blockedURI).origin);
    });
    document.addEventListener("visibilitychange", () => {
      if (this.#refused) return;
      if (document.hidden) this.#rest();
      else if (this.#source === null) this.#connect(this.base);
    });
    this.#connect(this.base);
  }

  /** The name of the node that served the page; null behind a proxy. */
  get home() {
    return this.#nameOf(HERE);
  }

  /** The `id` and the `page` of those of these members to which the browser does not let this page connect. */
  blocked(members) {
    const all = members.filter(({ role }) => role !== "none").map(({ id }) => ({ id, page: this.pages.get(id) }));
    return all.filter(({ page }) => page !== undefined && this.#blocked.has(new URL(page).origin));
  }

  /** The servers for a request, the best first. */
  candidates() {
    const others = [...this.pages].filter(([id]) => this.#up.get(id) !== false).map(([, page]) => page);
    return [...new Set([this.base, ...others])];
  }

  /** Begins again with a new token. */
  restart() {
    this.#refused = false;
    this.#connect(this.base);
  }

  /** Stops asking: a node has refused the token with this answer, and the others would, too. */
  refuse(reason) {
    this.#close();
    if (this.#refused) return;
    this.#refused = true;
    this.#listener.onRefused(reason);
  }

  #connect(base) {
    this.#close();
    this.base = base;
    this.#served = false;
    this.#ledAt = Date.now();
    const source = new AbortController();
    this.#source = source;
    this.#arm();
    this.#follow(base, source);
  }

  async #follow(base, source) {
    const response = await ask(base + PATH, source.signal);
    if (source !== this.#source) return;
    // Without a token, 403 has other causes.
    if (response?.status === 401 || (response?.status === 403 && "Authorization" in credentials())) {
      const reason = await reasonOf(response);
      if (source === this.#source) this.refuse(reason);
      return;
    }
    if (response?.ok) {
      for await (const [name, data] of eventsOf(response)) {
        if (source !== this.#source) return;
        if (name === "disconnected") {
          this.refuse(JSON.parse(data).detail);
          return;
        }
        this.#arm();
        this.#take(this.#patches.take(name, JSON.parse(data)));
        if (document.hidden) this.#rest();
      }
    }
    if (source === this.#source) this.#lost(true);
  }

  /** Ends the stream and whatever was to come. */
  #close() {
    clearTimeout(this.#timer);
    this.#source?.abort();
    this.#source = null;
  }

  /** Keeps no connection until the page is seen again, but looks now and then. */
  #rest() {
    this.#close();
    this.#timer = setTimeout(() => this.#connect(this.base), GLANCE_MS);
  }

  #arm() {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#lost(false), SILENCE_MS);
  }

  #take(event) {
    this.#served = true;
    this.#failed = [];
    this.#rounds = 0;
    if (event.served_by !== null && event.members.some(({ address }) => isFrom(address))) {
      for (const member of event.members) {
        if (member.node_id !== null) this.#learn(member, member.node_id === event.served_by);
      }
      this.#seekLeader(event);
    }
    this.#listener.onEvent(event);
  }

  /** Remembers where a member is reached, and whether it is. */
  #learn({ node_id: id, address, reach }, isOwn) {
    this.#up.set(id, reach === "up" || reach === "unknown");
    // The address under which the page reached a node is better than the one its peers use.
    if (isOwn) this.pages.set(id, this.base);
    if (this.pages.has(id)) return;
    const page = pageOf(address);
    if (page !== null) this.pages.set(id, page);
  }

  /** Asks the others where the node that sends the stream sees no leader: it may be cut off from them. */
  #seekLeader(event) {
    const now = Date.now();
    const own = event.members.find(({ node_id }) => node_id === event.served_by);
    // A node that its peers cannot reach still sees them, and only it knows what is wrong.
    const isUnreachable = own?.why?.reasons.some(({ code }) => code === "unreachable_by_peers");
    if (own?.status?.leader_id || isUnreachable) this.#ledAt = now;
    if (now - this.#ledAt < LEADERLESS_MS) return;
    this.#ledAt = now;
    const source = this.#source;
    for (const page of this.pages.values()) {
      if (page === this.base) continue;
      knowsLeader(page).then((knows) => {
        if (knows && source === this.#source) this.#connect(page);
      });
    }
  }

  /** The stream has ended (`closed`), or says nothing. */
  #lost(closed) {
    this.#close();
    if (document.hidden) {
      this.#rest();
      return;
    }
    const id = this.#nameOf(this.base);
    if (id !== null) this.#up.set(id, false);
    // Only a stream that stood tells that its node is gone: one that never began may have been refused.
    if (this.#served) this.#listener.onLost(closed ? id : null);
    this.#failed.push(this.base);
    const next = this.#next();
    if (next !== null) {
      this.#connect(next);
      return;
    }
    this.#failed = [];
    const pause = PAUSES_MS[Math.min(this.#rounds, PAUSES_MS.length - 1)];
    this.#rounds += 1;
    this.#listener.onWaiting();
    this.#timer = setTimeout(() => this.#connect(this.#next() ?? HERE), pause);
  }

  #nameOf(base) {
    for (const [id, page] of this.pages) if (page === base) return id;
    return null;
  }

  /** Whom to try now: those that were up first; null when all have failed. */
  #next() {
    const all = [...this.pages].sort(([a], [b]) => Number(this.#up.get(b)) - Number(this.#up.get(a)));
    const pages = all.length === 0 ? [HERE] : all.map(([, page]) => page);
    return pages.find((page) => !this.#failed.includes(page)) ?? null;
  }
}

/** Sends a request. Returns null if there is no answer. */
async function ask(url, signal) {
  try {
    return await fetch(url, {
      signal, headers: credentials(), cache: "no-store", credentials: "omit", referrerPolicy: "no-referrer",
    });
  } catch {
    return null;
  }
}

/** Whether the node there has a leader. */
async function knowsLeader(page) {
  const response = await ask(`${page}api/status`, AbortSignal.timeout(SILENCE_MS));
  try {
    return response !== null && response.ok && (await response.json()).leader_id !== null;
  } catch {
    return false;
  }
}

/** Why a node refuses a request. */
async function reasonOf(response) {
  try {
    return String((await response.json()).detail);
  } catch {
    return `The node returned status ${response.status}.`;
  }
}
