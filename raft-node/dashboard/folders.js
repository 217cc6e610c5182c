// The tree of keys: a folder stands for the keys that begin alike up to a slash.

import { byId, bytes, fill, h, hidden, isolated, plural, text } from "./dom.js";
import { visibleKey } from "./values.js";

/** A button that opens a folder, with the part of its name that the path does not show. */
function folderButton(prefix, within, open) {
  const name = visibleKey(prefix.slice(within.lastIndexOf("/") + 1));
  return h("button", { type: "button", class: "plain more key", on: { click: () => open(prefix) } }, ...isolated(name));
}

/** Nodes up to release 0.7 report no bytes. */
const folderSize = (folder) => plural(folder.keys, "key", "keys") + (folder.bytes === undefined ? "" : ` · ${bytes(folder.bytes)}`);

/** A row of the contents that opens a folder. */
export class Folder {
  #count = h("span", { class: "kind" });

  /** `within` is the prefix of the keys that are shown. `open(prefix)` shows those with another. */
  constructor(prefix, within, open) {
    this.element = h("li", { "data-key": prefix, "data-kind": "folder" }, folderButton(prefix, within, open), this.#count);
  }

  update(folder) {
    text(this.#count, folderSize(folder));
  }
}

/** Shows the largest folder of all pages, if there is one. */
export function showLargest(folder, within, open) {
  hidden(byId("largest"), folder === undefined);
  if (folder === undefined) return;
  fill(byId("largest-name"), folder.prefix, (prefix) => [folderButton(prefix, within, open)]);
  text(byId("largest-size"), folderSize(folder));
}

/** Shows the folders that lead to a prefix, or nothing if it is null. */
export function showPath(prefix, open) {
  let path = "";
  const step = (name, to) => h("button", { type: "button", class: "plain more", on: { click: () => open(to) } }, ...isolated(name));
  const folders = (prefix?.split("/").slice(0, -1) ?? []).map((name) => step(`${visibleKey(name)}/`, (path += `${name}/`)));
  byId("path").replaceChildren(...(prefix === null ? [] : [step("All keys", ""), ...folders]));
}
