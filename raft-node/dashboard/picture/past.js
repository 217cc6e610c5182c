// Merges the events of all nodes into the cluster's past: its messages, attempts to be elected, leaders, and
// the signs of trouble. Any node's history may be missing, so each fact is taken from whichever node noted
// it.

import { nameOfMessage } from "./clocks.js";

/** Aligned clocks may still differ by so many milliseconds. */
export const SLACK = 0.5;

const byTime = (one, other) => one.at - other.at;

function kindOfMessage(event) {
  if (event.kind === "asked") return event.pre_vote ? "pre_vote" : "vote";
  if (event.kind === "answered") return event.granted ? "yes" : "no";
  return "timeout_now";
}

/** The messages that a node handles in one turn arrive at the same time, but in an order. */
const byArrival = (one, other) =>
  (one.arrives ?? one.sent) - (other.arrives ?? other.sent) || one.place - other.place;

/**
 * The messages of elections. `sent` or `arrives` is null if that end did not note the message. `place` is
 * that of the later end among the events.
 */
function messagesOf(events) {
  const named = new Map();
  const ends = events
    .map((event, place) => [nameOfMessage(event.node, event), event, place])
    .filter(([name]) => name !== null);
  for (const [name, event, place] of [
    ...ends.filter(([, end]) => end.sent),
    ...ends.filter(([, end]) => !end.sent),
  ]) {
    if (!named.has(name)) named.set(name, []);
    const isIt = ({ sent, arrives }) => arrives === null && sent <= event.at + SLACK;
    const known = event.sent ? undefined : named.get(name).findLast(isIt);
    if (known !== undefined) {
      known.arrives = Math.max(event.at, known.sent);
      known.place = place;
      continue;
    }
    named
      .get(name)
      .push({
        kind: kindOfMessage(event),
        from: event.sent ? event.node : event.peer,
        to: event.sent ? event.peer : event.node,
        at: event.at,
        sent: event.sent ? event.at : null,
        arrives: event.sent ? null : event.at,
        place,
        term: event.for_term ?? event.term,
        isPre: event.pre_vote === true,
        isTransfer: event.transfer === true,
        reason: event.reason ?? null,
      });
  }
  return [...named.values()].flat().sort(byTime);
}

/**
 * The rounds that candidates noted. `trigger` is "timer", "death" (of the leader's process) or "transfer".
 */
function notedRounds(events) {
  const rounds = [];
  const leaders = new Map();
  const orphans = new Set();
  for (const event of events) {
    const { node, at, kind, role } = event;
    if (kind === "following" || kind === "heard") leaders.set(node, event.leader);
    if (kind === "following" || kind === "started") orphans.delete(node);
    if (kind === "disconnected" && event.process_died && event.peer === leaders.get(node)) orphans.add(node);
    if (kind !== "role" || !["pre_candidate", "candidate"].includes(role)) continue;
    const isPre = role === "pre_candidate";
    const waited = orphans.delete(node) ? "death" : "timer";
    const trigger = event.cause === "transfer" ? "transfer" : waited;
    const term = event.term + Number(isPre);
    rounds.push({ node, at, isPre, term, trigger, count: event.count ?? 1, requests: [], answers: [] });
  }
  return rounds;
}

/** Each round of pre-votes or votes, with its requests, and its answers in the order of their arrival. */
function roundsOf(events, messages) {
  const rounds = notedRounds(events);
  for (const request of messages.filter(({ kind }) => kind === "pre_vote" || kind === "vote")) {
    const { from: node, at, isPre, term } = request;
    const same = rounds.filter(
      (round) => round.node === node && round.isPre === isPre && round.term === term,
    );
    const trigger = request.isTransfer ? "transfer" : null;
    if (same.length === 0)
      rounds.push({ node, at, isPre, term, trigger, count: 1, requests: [request], answers: [] });
    else same.findLast((round) => round.at <= at + SLACK)?.requests.push(request);
  }
  rounds.sort(byTime);
  const answers = messages.filter(({ kind }) => kind === "yes" || kind === "no");
  for (const answer of answers.sort(byArrival)) {
    const isFor = (round) =>
      round.node === answer.to && round.isPre === answer.isPre && round.at <= answer.at + SLACK;
    const round = rounds.findLast(isFor);
    if (round !== undefined && (answer.kind === "no" || answer.term === round.term))
      round.answers.push(answer);
  }
  return rounds;
}

/** An attempt is a round of pre-votes (`pre`), a round of votes (`vote`), or one after the other. */
function attemptsOf(rounds) {
  const attempts = [];
  const latest = new Map();
  for (const round of rounds) {
    const { node, at, term, trigger, isPre } = round;
    const before = latest.get(node);
    if (!isPre && trigger !== "transfer" && before?.term === term && before.vote === null) {
      before.vote = round;
      continue;
    }
    attempts.push({ node, at, term, trigger, pre: isPre ? round : null, vote: isPre ? null : round });
    latest.set(node, attempts.at(-1));
  }
  return attempts;
}

/**
 * The terms that had a leader. `committed` is the time of the first commit, `resigned` the event that ended
 * the role.
 */
function reignsOf(nodes, events) {
  const reigns = new Map();
  const note = (term, leader, at) => {
    if (!reigns.has(term))
      reigns.set(term, { term, leader, from: at, isExact: false, committed: null, resigned: null });
    const reign = reigns.get(term);
    if (!reign.isExact) reign.from = Math.min(reign.from, at);
    return reign;
  };
  const leading = new Map();
  for (const event of events) {
    const { node, at, term, kind } = event;
    if (kind === "following" || kind === "heard") note(term, event.leader, event.beats?.[0]?.at ?? at);
    if (kind === "committed" && reigns.has(term)) reigns.get(term).committed ??= at;
    if (kind === "role" && leading.has(node)) leading.get(node).resigned = event;
    if (kind === "role" || kind === "started") leading.delete(node);
    if (kind === "role" && event.role === "leader") {
      leading.set(node, Object.assign(note(term, node, at), { from: at, isExact: true }));
    }
  }
  for (const { term, leader, at } of nodes.flatMap((node) => node.samples ?? []))
    if (leader) note(term, leader, at);
  return [...reigns.values()].sort((one, other) => one.term - other.term);
}

const OWN_SIGNS = [
  "started",
  "stopping",
  "paused",
  "failed",
  "following",
  "undone",
  "admitted",
  "went_back",
  "removed",
  "disk_full",
  "disk_has_room",
  "disk_hangs",
  "disk_answers",
];

/** The sign in an event, and the node that it is about. */
function signOf(event) {
  const { kind, node, peer } = event;
  if (OWN_SIGNS.includes(kind)) return [kind, node];
  if (kind === "crashed") return ["died", node];
  if (kind === "disconnected" && event.process_died) return ["died", peer];
  if (kind === "connected") return ["started", peer];
  if (kind === "wiped") return ["lost_disk", node];
  if (kind === "new_disk") return ["lost_disk", peer];
  if (kind === "snapshot" && event.step === "installed") return ["installed", node];
  if (kind === "role") return [{ pre_candidate: "stands", leader: "leads" }[event.role] ?? null, node];
  return [null, node];
}

/**
 * Whether a peer's new disk is that of a new member. A node that is added again discards its data, and has not lost it.
 */
function isOfNewMember(events, { kind, node, peer, at }) {
  if (kind !== "new_disk") return false;
  const lists = events.filter((event) => event.kind === "members" && event.node === node && event.at <= at);
  const beforeLearning = lists.findLast(({ learners }) => !learners.includes(peer));
  return beforeLearning !== undefined && !beforeLearning.voters.includes(peer);
}

const isOfDisk = (node) => (event) => event.subject === node && event.sign.startsWith("disk_");

/** The events that show how a node does, each with `sign` and `subject`. Several witnesses give one sign. */
function signsOf(events, reigns) {
  const resignations = new Set(reigns.map(({ resigned }) => resigned));
  const dead = new Set();
  const emptied = new Set();
  const full = new Set();
  const signs = [];
  for (const event of events) {
    const [sign, subject] = resignations.has(event) ? ["resigned", event.node] : signOf(event);
    const isRepeated =
      (sign === "died" && dead.has(subject)) || (sign === "lost_disk" && emptied.has(subject));
    if (sign === null || isRepeated || (event.kind === "connected" && !dead.has(subject))) continue;
    if (isOfNewMember(events, event)) continue;
    // A full disk does not answer either, once nothing fits.
    if (sign === "disk_hangs" && full.has(subject)) continue;
    if (sign === "disk_answers" && signs.findLast(isOfDisk(subject))?.sign !== "disk_hangs") continue;
    if (sign === "disk_full") full.add(subject);
    if (sign === "disk_has_room" || sign === "started") full.delete(subject);
    if (sign === "died") dead.add(subject);
    if (sign === "started") dead.delete(subject);
    if (sign === "lost_disk" || sign === "went_back") emptied.add(subject);
    if (sign === "died") emptied.delete(subject);
    signs.push({ ...event, sign, subject });
  }
  return signs;
}

/** The rounds of some attempts. */
export const roundsIn = (attempts) =>
  attempts.flatMap(({ pre, vote }) => [pre, vote]).filter((round) => round !== null);

/** Whether a node remembers the election of a reign, and so the time at which it began. */
export const isRemembered = (past, reign) =>
  past.attempts.some(({ term, vote }) => term === reign.term && vote !== null);

/** Changes whenever the past of the nodes does. */
export function signatureOf(nodes) {
  const last = (list) => [list?.length, list?.[0]?.at, list?.at(-1)?.at, list?.at(-1)?.seq];
  return JSON.stringify(
    nodes.map(({ id, state, voter, events, samples }) => [id, state, voter, last(events), last(samples)]),
  );
}

/** The past of the nodes of a scene. Each of its `events` has its `node`. */
export function pastOf(nodes) {
  const events = nodes
    .flatMap(({ id, events }) => (events ?? []).map((event) => ({ ...event, node: id })))
    .sort(byTime);
  const messages = messagesOf(events);
  const reigns = reignsOf(nodes, events);
  return {
    nodes,
    voters: nodes.filter(({ voter }) => voter !== false).length,
    events,
    messages,
    attempts: attemptsOf(roundsOf(events, messages)),
    reigns,
    signs: signsOf(events, reigns),
  };
}
