// Lists the events since the page was opened: the differences between one model and the next.

import { byId, h, hidden, shape } from "./dom.js";
import { AILMENTS, OUT_OF_REACH } from "./model.js";

const MOST = 50;
/** Events come several times a second. Changes during a longer silence have no known time. */
const GAP_MS = 5000;

/** Describes a member's new role; null if the change is minor, or if the old role is unknown. */
function changeOfRole(id, before, after) {
  if (before === null || after === null || before === after) return null;
  if (after === "none") return ["unknown", `${id} is no member any more`];
  if (after === "leaving") return ["unknown", `${id} is to leave`];
  if (after === "learner") return before === "none" ? ["learner", `${id} was added, as a learner`] : null;
  return ["follower", before === "none" ? `${id} was added` : `${id} votes now`];
}

/** Whether a member has gone or come back. */
function changeOfReach({ state: before }, { id, state }) {
  if (before === state) return null;
  if (state === "down") return ["down", `${id} went down`];
  if (state === "silent") return ["silent", `${id} does not answer`];
  if (state === "refused") return ["refused", `${id} ${AILMENTS.refused[0]}`];
  if (state === "failed") return ["failed", `${id} has stopped working`];
  return OUT_OF_REACH.includes(before) ? ["follower", `${id} is back`] : null;
}

/** The problems of a member whose disk was emptied, or has an earlier state. */
const LOSSES = ["wiped", "went_back", "not_admitted"];
/** The leader takes such a member back as a learner. */
const hasLost = (member) => LOSSES.includes(member.ailment) || member.role === "learner";

/** Describes a member's problem that began or ended; null if there is none, or if another event reports it. */
function changeOfHealth(before, after) {
  if (OUT_OF_REACH.includes(after.ailment)) return null;
  if (before.role === "voter" && hasLost(after) && !hasLost(before)) {
    return ["failed", `${after.id} has lost data, and gets it from the others`];
  }
  if (before.ailment === after.ailment || LOSSES.includes(after.ailment)) return null;
  if (after.ailment !== null) return ["failed", `${after.id} ${AILMENTS[after.ailment][0]}`];
  return [...OUT_OF_REACH, ...LOSSES].includes(before.ailment) ? null : ["follower", `${after.id} is well again`];
}

/** The events that lead from one model to the next, in words. */
export function differences(before, after) {
  const events = [];
  for (const member of after.members) {
    const known = before.members.find((other) => other.address === member.address);
    const role = known === undefined ? (before.areRolesKnown ? "none" : null) : known.role;
    const changed = changeOfRole(member.id, role, member.role);
    if (changed !== null) events.push(changed);
    if (known === undefined) continue;
    events.push(...[changeOfReach(known, member), changeOfHealth(known, member)].filter((event) => event !== null));
  }
  for (const member of before.members) {
    const isGone = !after.members.some((other) => other.id === member.id);
    if (isGone && member.role !== "none") events.push(["unknown", `${member.id} is no member any more`]);
  }
  if (after.leader !== null && (after.leader.id !== before.leader?.id || after.leader.status.term !== before.leader.status.term)) {
    events.push(["leader", `${after.leader.id} leads, in term ${after.leader.status.term}`]);
  } else if (after.leader === null && before.leader !== null && after.term !== null) {
    events.push(["candidate", "There is no leader"]);
  }
  return events;
}

/** A time of the day, with its date where that is not today's. */
function clock(time, now) {
  const date = time.toDateString() === now.toDateString() ? "" : `${time.toLocaleDateString("en-GB", { day: "numeric", month: "short" })}, `;
  return date + time.toLocaleTimeString("en-GB");
}

export class History {
  #before = null;

  show(model) {
    if (model.level === "unknown") return;
    if (this.#before !== null) {
      for (const [kind, words] of differences(this.#before, model)) this.add(kind, words);
    }
    this.#before = model;
  }

  /** Adds what was seen just now, and happened since the model before. */
  add(kind, words) {
    const list = byId("history");
    const now = new Date();
    const before = new Date(this.#before?.now ?? now);
    const isVague = now - before > GAP_MS;
    const time = h("time", { datetime: now.toISOString() }, isVague ? `after ${clock(before, now)}` : clock(now, now));
    if (isVague) time.title = `Between ${clock(before, now)} and ${clock(now, now)}: this page was asleep or cut off`;
    list.prepend(h("li", { "data-state": kind }, shape(kind), h("span", { class: "what" }, words), time));
    while (list.childElementCount > MOST) list.lastElementChild.remove();
    hidden(byId("no-history"), true);
  }
}
