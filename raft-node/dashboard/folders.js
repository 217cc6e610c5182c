// The tree of keys: a folder stands for the keys that begin alike up to a slash.

import { byId, h, isolated, plural, text } from "./dom.js";
import { visibleKey } from "./values.js";

/** A row of the contents that opens a folder. */
export class Folder {
  #count = h("span", { class: "kind" });

  /** `within` is the prefix of the keys that are shown. `open(prefix)` shows those with another. */
  constructor(prefix, within, open) {
    const name = visibleKey(prefix.slice(within.lastIndexOf("/") + 1));
    const button = h("button", { type: "button", class: "plain more key", on: { click: () => open(prefix) } }, ...isolated(name));
    this.element = h("li", { "data-key": prefix, "data-kind": "folder" }, button, this.#count);
  }

  update({ keys }) {
    text(this.#count, plural(keys, "key", "keys"));
  }
}

/** Shows the folders that lead to a prefix, or nothing if it is null. */
export function showPath(prefix, open) {
  let path = "";
  const step = (name, to) => h("button", { type: "button", class: "plain more", on: { click: () => open(to) } }, ...isolated(name));
  const folders = (prefix?.split("/").slice(0, -1) ?? []).map((name) => step(`${visibleKey(name)}/`, (path += `${name}/`)));
  byId("path").replaceChildren(...(prefix === null ? [] : [step("All keys", ""), ...folders]));
}
