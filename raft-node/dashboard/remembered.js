// Finds the events worth listing in what the nodes remember.
//
// Each has its time `at`, the `state` whose shape it gets, and `words`. If the page may have seen the same
// event itself, under other words, `seenAs` has those.

import { number } from "./dom.js";
import { isDataGone } from "./picture/causes.js";
import { isRemembered } from "./picture/past.js";
import { amount, lasting, listed } from "./picture/words.js";

/** A shorter pause is not listed. */
const PAUSE_MS = 1000;

const healed = (node, words) => ["follower", words, `${node} has recovered`];
const lostData = (node, words) => ["failed", words, `${node} has lost data, and is catching up`];

const SIGNS = {
  died: (node) => ["down", `${node} went down`],
  paused: (node, { since, at }) =>
    at - since < PAUSE_MS ? null : ["silent", `${node} was paused for ${lasting(at - since)}`],
  failed: (node) => ["failed", `${node} has failed`],
  resigned: (node, { reason, term }, { messages }) => {
    const order = messages.find(
      (message) => message.kind === "timeout_now" && message.from === node && message.term === term - 1,
    );
    return ["follower", order ? `${node} transfers leadership to ${order.to}` : `${node} steps down: ${reason}`];
  },
  disk_full: (node, sign) => ["failed", `${node} ${isDataGone(sign) ? "has lost its data directory" : "cannot extend its log"}`],
  disk_has_room: (node) => healed(node, `${node} can write to its disk again`),
  disk_hangs: (node) => ["failed", `${node} has a hung disk`],
  disk_answers: (node) => healed(node, `${node}’s disk responds again`),
  lost_disk: (node) => lostData(node, `${node} has lost its disk, and is catching up`),
  went_back: (node) =>
    lostData(node, `${node} was rolled back, and is catching up`),
  undone: (node, { from, to }) => [
    "candidate",
    `${node} drops ${to > from ? `entries ${from} to ${to}` : `entry ${from}`}, never committed`,
  ],
};

function ofSigns(past) {
  const last = new Map();
  return past.signs.map((event) => {
    const { sign, subject, at } = event;
    const before = last.get(subject);
    if (["died", "started", "stands", "following", "leads"].includes(sign)) last.set(subject, sign);
    if (sign === "started")
      return [
        at,
        ["follower", `${subject} ${before === undefined ? "started" : "is back"}`, `${subject} is back`],
      ];
    if (sign === "stands" && before === "following")
      return [at, ["pre_candidate", `${subject} lost the leader`]];
    return [at, SIGNS[sign]?.(subject, event, past) ?? null];
  });
}

/** The changes of the members. A node that catches up notes earlier changes too, which are not listed. */
function ofMembers({ events }) {
  const changes = new Map();
  const current = new Set();
  for (const event of events) {
    if (event.kind === "started") current.delete(event.node);
    if (event.kind === "committed") current.add(event.node);
    if (event.kind !== "members" || changes.has(event.index)) continue;
    changes.set(event.index, { ...event, isNews: current.has(event.node) });
  }
  const all = [...changes.values()].sort((one, other) => one.index - other.index);
  const roleIn = ({ voters, learners }, id) =>
    voters.includes(id) ? "voter" : learners.includes(id) ? "learner" : "none";
  const describe = (id, before, after) => {
    if (before === after) return null;
    if (after === "none") return ["unknown", `${id} was removed`];
    if (after === "learner")
      return ["learner", before === "none" ? `${id} was added as a learner` : `${id} became a learner`];
    return ["follower", before === "none" ? `${id} was added` : `${id} became a voter`];
  };
  return all.flatMap((after, position) => {
    const before = all[position - 1];
    if (!after.isNews) return [];
    if (before === undefined)
      return [
        [after.at, ["follower", `The members are now ${listed([...after.voters, ...after.learners])}`]],
      ];
    const ids = new Set([before, after].flatMap(({ voters, learners }) => [...voters, ...learners]));
    return [...ids].map((id) => [after.at, describe(id, roleIn(before, id), roleIn(after, id))]);
  });
}

/**
 * All nodes take a snapshot at the same entry, and a busy cluster takes many: only the last one is listed.
 */
function ofSnapshots({ events }) {
  const all = events.filter(({ kind }) => kind === "snapshot");
  const taken = all.filter(({ step }) => step === "taken");
  const last = taken.find(({ index }) => index === taken.at(-1).index);
  return all.map((event) => {
    const { step, node, index, reason, at } = event;
    if (event === last) return [at, ["unknown", `A snapshot of entry ${amount(index)} was taken`]];
    if (step === "installed")
      return [at, ["learner", `${node} installed the snapshot of entry ${amount(index)}`]];
    return [at, step === "failed" ? ["failed", `${node} aborted a snapshot: ${reason}`] : null];
  });
}

/** The large deletes. A retried request may be recorded twice. */
function ofDeletes({ events }) {
  const deletes = new Map(events.filter(({ kind }) => kind === "deleted").map((event) => [event.revision, event]));
  return [...deletes.values()].map(({ at, keys, revision, count }) => {
    const repeats = count > 1 ? ` (the last of ${number(count)} such deletes)` : "";
    return [at, ["unknown", `${number(keys)} keys were deleted at revision ${revision}${repeats}`]];
  });
}

/** The events in a past, in no order. */
export function remembered(past) {
  const reigns = past.reigns
    .filter((reign) => isRemembered(past, reign))
    .map(({ leader, term, from }) => [from, ["leader", `${leader} was elected leader in term ${term}`]]);
  return [...ofSigns(past), ...reigns, ...ofMembers(past), ...ofSnapshots(past), ...ofDeletes(past)]
    .filter(([, event]) => event !== null)
    .map(([at, [state, words, seenAs]]) => ({ at, state, words, seenAs }));
}
