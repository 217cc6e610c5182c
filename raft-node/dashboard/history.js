// Lists the recent events: those that the nodes remember, and those that only this page has seen, which are
// the differences between one model and the next.

import { byId, hidden, text } from "./dom.js";
import { AILMENTS, isSameMember, OUT_OF_REACH } from "./model.js";
import { linkTo } from "./navigation.js";
import { pastOf, signatureOf } from "./picture/past.js";
import { paint } from "./picture/sketch.js";
import { clock, zone } from "./picture/words.js";
import { remembered } from "./remembered.js";

const MOST = 100;
/** Events come several times a second. Changes during a longer silence have no known time. */
const GAP_MS = 5000;

/** Describes a member's new role; null if the change is minor, or if the old role is unknown. */
function changeOfRole(id, before, after) {
  if (before === null || after === null || before === after) return null;
  if (after === "none") return ["unknown", `${id} was removed`];
  if (after === "leaving") return ["unknown", `${id} is leaving`];
  if (after === "learner") return before === "none" ? ["learner", `${id} was added as a learner`] : null;
  return ["follower", before === "none" ? `${id} was added` : `${id} became a voter`];
}

/** Whether a member has gone or come back. */
function changeOfReach({ state: before }, { id, state }) {
  if (before === state) return null;
  if (state === "down") return ["down", `${id} went down`];
  if (state === "silent") return ["silent", `${id} is not responding`];
  if (state === "refused") return ["refused", `${id} ${AILMENTS.refused[0]}`];
  if (state === "failed") return ["failed", `${id} has failed`];
  return OUT_OF_REACH.includes(before) ? ["follower", `${id} is back`] : null;
}

/** The problems of a member whose disk was emptied, or has an earlier state. */
const LOSSES = ["wiped", "went_back", "not_admitted"];
/** The leader takes such a member back as a learner. */
const hasLost = (member) => LOSSES.includes(member.ailment) || member.role === "learner";

/**
 * Describes a member's problem that began or ended; null if there is none, or if another event reports it.
 */
function changeOfHealth(before, after) {
  if (OUT_OF_REACH.includes(after.ailment)) return null;
  if (before.role === "voter" && hasLost(after) && !hasLost(before)) {
    return ["failed", `${after.id} has lost data, and is catching up`];
  }
  if (before.ailment === after.ailment || LOSSES.includes(after.ailment)) return null;
  if (after.ailment !== null) return ["failed", `${after.id} ${AILMENTS[after.ailment][0]}`];
  return [...OUT_OF_REACH, ...LOSSES].includes(before.ailment) ? null : ["follower", `${after.id} has recovered`];
}

/** The events that lead from one model to the next, in words. */
export function differences(before, after) {
  const events = [];
  for (const member of after.members) {
    const known = before.members.find((other) => isSameMember(other, member));
    const role = known === undefined ? (before.areRolesKnown ? "none" : null) : known.role;
    const changed = changeOfRole(member.id, role, member.role);
    if (changed !== null) events.push(changed);
    if (known === undefined) continue;
    events.push(...[changeOfReach(known, member), changeOfHealth(known, member)].filter((event) => event !== null));
  }
  for (const member of before.members) {
    const isGone = !after.members.some((other) => other.id === member.id);
    if (isGone && member.role !== "none") events.push(["unknown", `${member.id} was removed`]);
  }
  if (after.leader !== null && (after.leader.id !== before.leader?.id || after.leader.status.term !== before.leader.status.term)) {
    events.push(["leader", `${after.leader.id} was elected leader in term ${after.leader.status.term}`]);
  } else if (after.leader === null && before.leader !== null && after.term !== null && !after.members.some(({ history }) => history)) {
    events.push(["candidate", "There is no leader"]);
  }
  return events;
}

/** The time of an event: exact if a node noted it, else as well as this page knows it. */
function timeOf({ at, after }, scene) {
  const datetime = new Date(at).toISOString();
  if (after === undefined) return ["time", { datetime }, clock(at, scene, "ms")];
  if (at - after <= GAP_MS) return ["time", { datetime, title: "When this page saw it" }, clock(at, scene)];
  const title = `Between ${clock(after, scene)} and ${clock(at, scene)}: this page was suspended or disconnected`;
  return ["time", { datetime, title }, `after ${clock(after, scene)}`];
}

export class History {
  #before = null;
  #scene = null;
  #signature = null;
  #remembered = [];
  #seen = [];

  show(model, scene) {
    if (model.level === "unknown") return;
    const after = scene.now - (model.now - this.#before?.now);
    const changes = this.#before === null ? [] : differences(this.#before, model);
    this.#seen = [...this.#seen, ...changes.map(([state, words]) => ({ state, words, after, at: scene.now }))].slice(-MOST);
    this.#before = model;
    this.#scene = scene;
    const signature = signatureOf(scene.nodes);
    if (signature !== this.#signature) this.#remembered = remembered(pastOf(scene.nodes));
    this.#signature = signature;
    this.#list();
  }

  /** Drops what the page has seen of a cluster that another one has replaced. */
  forgetCluster() {
    this.#before = null;
    this.#seen = [];
    this.add("unknown", "This is a new cluster: the previous one’s events are not shown");
  }

  /** Adds an event of the page itself. It is listed with the next model. */
  add(state, words) {
    if (this.#scene !== null) this.#seen.push({ state, words, after: this.#scene.now, at: this.#scene.now });
  }

  #list() {
    const isRemembered = (seen) => this.#remembered.some(({ words, seenAs = words, at }) => {
      return seenAs === seen.words && at > seen.after - GAP_MS && at < seen.at + GAP_MS;
    });
    const all = [...this.#remembered, ...this.#seen.filter((seen) => !isRemembered(seen))];
    const events = all.sort((one, other) => one.at - other.at).slice(-MOST).reverse();
    const item = (event) => {
      const shape = ["svg", { class: "shape", "aria-hidden": "true" }, ["use", { href: `#shape-${event.state}` }]];
      const what = ["a", { class: "what", href: linkTo("history", { at: event.at.toFixed(1) }) }, event.words];
      return ["li", { "data-state": event.state, "data-at": event.at }, shape, what, timeOf(event, this.#scene)];
    };
    paint(byId("history"), ...events.map(item));
    text(byId("history-zone"), `Times in ${zone(this.#scene.now)}`);
    hidden(byId("history"), events.length === 0);
    hidden(byId("no-history"), events.length > 0);
  }
}
