// The dashboard's panel with the picture.

import { byId } from "./dom.js";
import { OUT_OF_REACH } from "./model.js";
import { Picture } from "./picture/picture.js";

/** A link may come from a page that aligned the nodes' clocks differently, by up to this much. */
const CLOCK_ERROR_MS = 20;
/** How long a link waits for the nodes' histories. */
const HISTORIES_MS = 3000;

/** Describes a member of the model for a scene of the cluster with this ID. */
export function nodeOf({ id, state, status, role, history, earlier = [] }, clusterId) {
  // Histories are kept by address, which another node may have had, or a node of an earlier cluster.
  const isOwn = (run) => run.node_id === id && (run.clusterId ?? clusterId) === clusterId;
  const runs = (history ? [...earlier, history] : earlier).filter(isOwn);
  return { id, state, term: status?.term ?? 0, voter: !["learner", "none"].includes(role), runs };
}

export class Happened {
  #picture;
  /** The time to open, while the histories that describe it may still arrive. */
  #wanted = null;

  /** @param {import("./navigation.js").Navigation} navigation */
  constructor(navigation) {
    const onChoose = (at) => {
      this.#wanted = null;
      navigation.record("history", { at: at?.toFixed(1) }, true);
    };
    this.#picture = new Picture(byId("picture"), { onChoose });
  }

  show(scene) {
    this.#picture.show(scene);
    if (this.#wanted === null) return;
    this.#picture.open(this.#wanted.at, CLOCK_ERROR_MS);
    const isComplete = scene.nodes.every(({ events, state }) => events !== null || OUT_OF_REACH.includes(state));
    if (isComplete || Date.now() > this.#wanted.until) this.#wanted = null;
  }

  /** @param {number | null} at The time to display from the next scene on; null for the latest incident. */
  open(at) {
    this.#wanted = { at, until: at === null ? 0 : Date.now() + HISTORIES_MS };
    if (at !== null) scrollTo(0, 0);
  }
}
