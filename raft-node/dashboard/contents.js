// Lists the store, a page at a time: the keys with a prefix, those that contain a text, or a folder of the tree.

import { Refused, Unreachable } from "./api.js";
import { attribute, byId, hidden, plural, text } from "./dom.js";
import { Folder, showLargest, showPath } from "./folders.js";
import { Row } from "./row.js";
import { visibleKey } from "./values.js";

const ROWS = 20;
/** A page that changes is read again at most this often. */
const AGAIN_MS = 700;
/** A filter is applied once nothing was typed for this long. */
const TYPED_MS = 120;
/** A search looks at all keys. So it waits longer for the next letter, and rests this many times as long as it took. */
const SEARCH_TYPED_MS = 300;
const SEARCH_REST = 20;

const LABELS = { list: "Keys that start with", search: "Keys that contain", tree: "Keys that start with" };

/** After a failed search, the next one waits this long at most. */
const MAX_RETRY_MS = 5000;

// These describe a request. Only the top of the page makes statements about the cluster, which are more recent.
const NOT_UPDATED = "This list could not be updated, and may be stale";
const STALE_READ = "Stale read: the linearizable read has failed";

export class Contents {
  #api;
  #changes;
  #operations;
  #navigation;
  /** The last key before each page that was turned: the last of them is that of the page to be shown. */
  #turned = [];
  /** The last key of the page that is shown, where more follow; null while it is being read. */
  #next = null;
  /** How often "next" was pressed while a page was being read. */
  #ahead = 0;
  /** The text in the filter, and what it means: a key of LABELS. */
  #typed = "";
  #view = "list";
  #rest = AGAIN_MS;
  #reading = null;
  #readAt = 0;
  #timer = 0;
  /** Whether the cluster has moved on since the read under way began. */
  #isBehind = false;
  /** The state of the cluster at the last read. Empty after a failure, so that the next event causes another. */
  #seen = "";
  /** The rows by their keys. */
  #rows = new Map();
  /** Whether what is read next is another page than the one shown. */
  #isOther = false;

  constructor(api, changes, operations, navigation) {
    this.#navigation = navigation;
    this.#api = api;
    this.#changes = changes;
    this.#operations = operations;
    byId("filter").addEventListener("submit", (event) => event.preventDefault());
    byId("prefix").addEventListener("input", () => {
      this.#filter(byId("prefix").value);
      this.#record(null, true);
    });
    byId("views").addEventListener("change", ({ target }) => {
      this.#switch(target.value);
      this.#record(null);
    });
    document.addEventListener("visibilitychange", () => this.#soon(0));
    byId("new-key").addEventListener("click", () => operations.create(() => this.#record(null)));
    byId("close-editor").addEventListener("click", () => operations.close(() => this.#record(null)));
    byId("next").addEventListener("click", () => this.#forward());
    byId("previous").addEventListener("click", () => {
      if (this.#turned.length === 0) return;
      this.#turned.pop();
      this.#turn();
    });
  }

  /** @param {URLSearchParams} parameters The URL's `view`, `prefix` or `contains`, and `key`. */
  open(parameters) {
    const named = parameters.has("contains") ? "search" : parameters.get("view");
    const view = Object.hasOwn(LABELS, named) ? named : "list";
    const typed = parameters.get("contains") ?? parameters.get("prefix") ?? "";
    if (view !== this.#view || typed !== this.#typed) {
      byId("views").querySelector(`[value=${view}]`).checked = true;
      byId("prefix").value = this.#typed = typed;
      this.#switch(view);
    }
    const key = parameters.get("key");
    // While the form asks about unsaved changes, the URL keeps naming the key that it has.
    if (key && !this.#operations.open(key, () => this.#record(key, true))) this.#record(this.#operations.editedKey, true);
  }

  /**
   * Puts the current selection into the URL.
   * @param {string | null} key The key that is being edited.
   * @param {boolean} [replace] Whether to replace the current history entry.
   */
  #record(key, replace = false) {
    const filter = this.#view === "search" ? "contains" : "prefix";
    this.#navigation.record("keys", { view: this.#view === "list" ? null : this.#view, [filter]: this.#typed, key }, replace);
  }

  /** @param {string} key The key to load into the form. */
  #edit(key) {
    this.#operations.edit(key, () => this.#record(key));
  }

  /** @param {() => void} logOut Called unless the user wants to keep unsaved changes, which come into view. */
  beforeLogout(logOut) {
    if (this.#operations.isTyped) this.#record(this.#operations.editedKey);
    this.#operations.beforeLogout(logOut);
  }

  /** Drops what was read from a cluster that another one has replaced. */
  forgetCluster() {
    this.#operations.forgetCluster();
    this.#clear();
    this.#turn();
  }

  /** Reads again if the cluster has moved on since it was read. */
  show(model) {
    for (const row of this.#rows.values()) row.countdown?.tick();
    const seen = JSON.stringify([model.commit, model.leader?.id, model.level]);
    if (seen === this.#seen) return;
    this.#seen = seen;
    this.#isBehind = true;
    this.#catchUp();
  }

  /** Reads what has changed. Under steady writes, this neither delays a read nor ends one that has begun. */
  #catchUp() {
    if (this.#isBehind && this.#timer === 0 && this.#reading === null) this.#soon(this.#rest);
  }

  /** Says that what it shows is old, until the cluster is seen again. */
  lost() {
    this.#cannot(NOT_UPDATED);
  }

  /** Reads again as soon as may be. */
  refresh() {
    this.#soon(0);
  }

  #filter(typed, wait = this.#view === "list" ? TYPED_MS : SEARCH_TYPED_MS) {
    this.#typed = typed;
    this.#turned = [];
    byId("rows").style.minHeight = "";
    showPath(this.#view === "tree" ? typed : null, (prefix) => this.#open(prefix));
    this.#turn(wait);
  }

  #switch(view) {
    this.#view = view;
    text(byId("prefix").labels[0], LABELS[view]);
    attribute(byId("prefix"), "placeholder", `${LABELS[view]} …`);
    this.#filter(this.#typed, 0);
  }

  /** Opens a folder. The button that was pressed goes away, so the focus moves to the folder's place in the path. */
  #open(prefix) {
    byId("prefix").value = prefix;
    this.#filter(prefix, 0);
    this.#record(null);
    byId("path").lastElementChild.focus({ preventScroll: true });
  }

  /** The keys to ask for. */
  get #selection() {
    if (this.#view === "tree") return { prefix: this.#typed, search: { folders: "true" } };
    return this.#view === "search" && this.#typed !== "" ? { prefix: "", search: { contains: this.#typed } } : { prefix: this.#typed };
  }

  #forward() {
    if (this.#isOther) {
      this.#ahead += 1;
    } else if (this.#next !== null) {
      this.#turned.push(this.#next);
      this.#turn();
    }
  }

  #turn(wait = 0) {
    this.#isOther = true;
    this.#ahead = 0;
    this.#reading?.abort();
    this.#soon(wait);
  }

  #soon(pause) {
    // A hidden page reads again when it becomes visible.
    if (document.hidden) return;
    const wait = this.#isOther ? pause : Math.max(0, this.#readAt + pause - Date.now());
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#read(), wait);
  }

  async #read() {
    this.#timer = 0;
    this.#isBehind = false;
    this.#reading?.abort();
    const reading = (this.#reading = new AbortController());
    const begun = Date.now();
    const ask = { ...this.#selection, after: this.#turned.at(-1) ?? null, limit: ROWS, signal: reading.signal };
    byId("contents").setAttribute("aria-busy", "true");
    try {
      const [page, old] = await this.#list(ask);
      if (!reading.signal.aborted) this.#take(page, old);
    } catch (error) {
      if (reading.signal.aborted) return;
      if (error instanceof Refused && error.status === 403) this.#forbidden(error.detail);
      else if (error instanceof Refused && error.status < 500) this.#cannot(error.detail);
      else if (error instanceof Refused || error instanceof Unreachable) this.#cannot(NOT_UPDATED);
      else throw error;
    } finally {
      if (this.#reading === reading) {
        this.#reading = null;
        this.#readAt = Date.now();
        this.#rest = ask.search ? Math.max(AGAIN_MS, SEARCH_REST * (this.#readAt - begun)) : AGAIN_MS;
        if (this.#seen === "") this.#rest = Math.min(this.#rest, MAX_RETRY_MS);
        byId("contents").setAttribute("aria-busy", "false");
        this.#catchUp();
      }
    }
  }

  /** A page, and whether it may be old. */
  async #list(ask) {
    try {
      return [await this.#api.list({ ...ask, stale: false }), false];
    } catch (error) {
      // Without a majority, show a stale read, and mark it as old.
      if (!(error instanceof Refused) || ![503, 504].includes(error.status)) throw error;
      return [await this.#api.list({ ...ask, stale: true }), true];
    }
  }

  #cannot(why) {
    this.#seen = "";
    text(byId("as-of"), why);
    attribute(byId("contents"), "data-old", "true");
  }

  /** Shows why the token may not see these keys, in place of those that were there. */
  #forbidden(why) {
    this.#take({ items: [], more: false, revision: 0 }, false);
    text(byId("empty-title"), "Permission denied");
    text(byId("empty-hint"), why);
    text(byId("as-of"), "");
  }

  #take({ items: keys, folders = [], largest_folder: largest, more, after, after_base64: base64, count, revision }, old) {
    this.#next = more ? (base64 ? { base64 } : (after ?? keys.at(-1).key)) : null;
    const items = [...keys, ...folders.map((folder) => ({ ...folder, key: folder.prefix }))];
    if (folders.length > 0) items.sort((one, other) => (one.key < other.key ? -1 : 1));
    text(byId("count"), count === undefined ? "" : plural(count, "key", "keys"));
    showLargest(largest, this.#typed, (prefix) => this.#open(prefix));
    const first = this.#turned.length * ROWS + 1;
    attribute(byId("contents"), "data-old", String(old));
    if (old) this.#seen = "";
    const which = items.length === 0 ? "" : `${first}–${first + items.length - 1} · `;
    text(byId("as-of"), which + (old ? STALE_READ : `As of revision ${revision}`));
    // A disabled button would lose the keyboard focus on the last page.
    attribute(byId("next"), "aria-disabled", String(this.#next === null));
    attribute(byId("previous"), "aria-disabled", String(this.#turned.length === 0));
    hidden(byId("pager"), this.#next === null && this.#turned.length === 0);
    const turned = this.#isOther;
    this.#isOther = false;
    if (turned) this.#clear();
    this.#lay(items);
    this.#empty(this.#rows.size);
    if (turned) toTop();
    if (this.#ahead > 0) {
      const ahead = this.#ahead - 1;
      this.#forward();
      this.#ahead = this.#isOther ? ahead : 0;
    }
  }

  #empty(count) {
    const [title, hint] = this.#turned.length > 0 ? ["No more keys", "The keys on this page were deleted."]
      : this.#selection.search?.contains ? [`No key contains “${visibleKey(this.#typed)}”`, "The search matches key names, not values."]
      : this.#typed !== "" ? [`No key starts with “${visibleKey(this.#typed)}”`, "Prefixes are case-sensitive."]
      : [byId("objects-instead").hidden ? "The store is empty" : "There are no keys", "Keys appear here once they are committed."];
    text(byId("empty-title"), title);
    text(byId("empty-hint"), hint);
    hidden(byId("empty"), count > 0);
  }

  /** Makes room for another page. The list does not shrink: what is below and around it stays in its place. */
  #clear() {
    const list = byId("rows");
    if (this.#turned.length > 0) list.style.minHeight = `${list.offsetHeight}px`;
    list.replaceChildren();
    this.#rows.clear();
  }

  /** Brings the rows up to date. Those that stay are not touched, let alone moved. */
  #lay(items) {
    const list = byId("rows");
    // The escaped form of a binary key can equal a text key, but no text key has a lone surrogate.
    const idOf = ({ key, key_base64: base64 }) => (base64 ? `\ud800${base64}` : key);
    const wanted = new Set(items.map(idOf));
    const listed = new Set(items.map(({ key }) => key));
    for (const [key, row] of this.#rows) {
      if (wanted.has(key) || row.isDeleted) continue;
      row.element.remove();
      this.#rows.delete(key);
    }
    const folder = this.#view === "tree" ? this.#typed.slice(0, this.#typed.lastIndexOf("/") + 1) : "";
    let place = list.firstElementChild;
    for (const item of items) {
      // Rows of deleted keys stand between the others.
      while (place !== null && !listed.has(place.dataset.key) && place.dataset.key < item.key) place = place.nextElementSibling;
      let row = this.#rows.get(idOf(item));
      if (row === undefined) {
        row = "prefix" in item
          ? new Folder(item.key, this.#typed, (prefix) => this.#open(prefix))
          : new Row(item.key, this.#changes, (key) => this.#edit(key), "key_base64" in item, folder);
        this.#rows.set(idOf(item), row);
        list.insertBefore(row.element, place);
      } else {
        place = row.element.nextElementSibling;
      }
      row.update(item);
    }
  }
}

/** The top of the contents, where a turned page begins. */
function toTop() {
  const panel = byId("contents");
  if (panel.getBoundingClientRect().top < 0) panel.scrollIntoView();
}
