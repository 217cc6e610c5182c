// Client-side routing. The URL fragment names a view and its parameters: `#/keys?view=tree&prefix=/registry/`.
// A fragment needs no server routes, so it also works behind a proxy with a path prefix.
//
// An element with `data-views` is displayed only in the views that it lists.

import { attribute, byId, hidden } from "./dom.js";

const DEFAULT_VIEW = "overview";

/**
 * @param {string} view
 * @param {Record<string, string | null>} [parameters] Empty and null values are omitted.
 * @returns {string} The URL fragment.
 */
export function linkTo(view, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value));
  return `#/${view}${query.size === 0 ? "" : `?${query}`.replaceAll("%2F", "/")}`;
}

/**
 * Before there were views, a fragment was the ID of a section. Such links open the view with that section.
 * @param {string} id
 * @returns {string | undefined} The view.
 */
function viewOfSection(id) {
  return byId(id)?.closest("[data-views]")?.dataset.views.split(" ").at(-1);
}

export class Navigation {
  /** @type {Map<string, HTMLAnchorElement>} */
  #tabs = new Map(Array.from(byId("tabs").children, (tab) => [tab.dataset.view, tab]));
  view = DEFAULT_VIEW;
  parameters = new URLSearchParams();

  /** @param {() => void} onChange Called after the user has followed a link or used the browser's history. */
  constructor(onChange) {
    addEventListener("hashchange", () => {
      this.#readLocation();
      onChange();
    });
    this.#readLocation();
  }

  /**
   * Updates the URL to a state that the page already displays.
   * @param {string} view
   * @param {Record<string, string | null>} parameters
   * @param {boolean} [replace] Whether to replace the current history entry, as for each keystroke in a filter.
   */
  record(view, parameters, replace = false) {
    const link = linkTo(view, parameters);
    if (link === location.hash) return;
    history[replace ? "replaceState" : "pushState"](null, "", link);
    this.#readLocation();
  }

  #readLocation() {
    const [, name, query = ""] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash);
    const view = this.#tabs.has(name) ? name : (viewOfSection(name) ?? DEFAULT_VIEW);
    if (view !== this.view) scrollTo(0, 0);
    this.view = view;
    this.parameters = new URLSearchParams(query);
    attribute(document.body, "data-view", view);
    for (const element of document.querySelectorAll("[data-views]")) {
      hidden(element, !element.dataset.views.split(" ").includes(view));
    }
    for (const [other, tab] of this.#tabs) attribute(tab, "aria-current", other === view ? "page" : "false");
    // The tab returns to the folder that was open.
    if (view === "keys") this.#tabs.get(view).href = linkTo(view, Object.fromEntries(this.parameters));
  }
}
