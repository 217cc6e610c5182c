// The dashboard's panel with the picture. The user can fold it, and the browser remembers that.

import { byId } from "./dom.js";
import { Picture } from "./picture/picture.js";

const FOLDED = "raft-picture-folded";

/** Describes a member of the model for a scene. */
export function nodeOf({ id, state, status, role, history, earlier = [] }) {
  const runs = history ? [...earlier, history] : earlier;
  return { id, state, term: status?.term ?? 0, voter: !["learner", "none"].includes(role), runs };
}

export class Happened {
  #panel = byId("happened");
  #picture = new Picture(byId("picture"));
  #scene = null;

  constructor() {
    try {
      this.#panel.open = localStorage.getItem(FOLDED) !== "true";
      this.#panel.addEventListener("toggle", () => localStorage.setItem(FOLDED, String(!this.#panel.open)));
    } catch {
      // If the browser stores nothing, the choice lasts as long as the page.
    }
  }

  show(scene) {
    this.#scene = scene;
    if (this.#panel.open) this.#picture.show(scene);
  }

  /** Shows what happened at a time, and brings it into sight. */
  open(at) {
    this.#panel.open = true;
    this.#picture.show(this.#scene);
    this.#picture.open(at);
    this.#panel.scrollIntoView({ block: "nearest" });
  }
}
