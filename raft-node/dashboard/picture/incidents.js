// Finds the incidents in a cluster's past: the elections, and the troubles of single nodes that needed none.
//
// An incident has a `cause`, the time at which it `began`, the `node` that it is about, its `attempts` and
// its `signs`. An election also has the reigns `old` and `won`. `old` is null at a cluster's start, `won`
// while nobody has won. `missing` has the deaths and pauses that left it without a majority, if any did.

import { causeOf, causeOfDeath, endOf, haveStarted, STOP_MS } from "./causes.js";
import { isRemembered, SLACK } from "./past.js";
import { majorityOf } from "./words.js";

/** For so many milliseconds after a node is back, the signs of its recovery belong to the same incident. */
const RECOVERY_MS = 10_000;
const RECOVERY = [
  "undone",
  "installed",
  "lost_disk",
  "went_back",
  "admitted",
  "disk_has_room",
  "disk_answers",
];
/** A shorter pause of a follower is no incident. */
const PAUSE_MS = 1000;
/** The news of an election may take so long to reach all nodes. */
const NEWS_MS = 1000;

/** The signs that begin a trouble, each with the signs that end it. */
const TROUBLES = {
  died: ["following", "leads"],
  stopping: ["following", "leads"],
  failed: ["following", "leads"],
  stands: ["following", "leads"],
  lost_disk: ["admitted"],
  went_back: ["admitted"],
  disk_full: ["disk_has_room", "started"],
  disk_hangs: ["disk_answers", "started"],
  paused: ["paused"],
};

/** The signs of a node from the first one until it has recovered. `isOver` says whether it has. */
function course(signs, ends) {
  const end = signs.findIndex(({ sign }) => ends.includes(sign));
  if (end < 0) return { signs, isOver: false };
  const rest = signs.slice(end + 1).filter(({ at }) => at - signs[end].at < RECOVERY_MS);
  const next = rest.findIndex(({ sign }) => ["died", "leads", "disk_full", "disk_hangs"].includes(sign));
  const recovery = (next < 0 ? rest : rest.slice(0, next)).filter(({ sign }) => RECOVERY.includes(sign));
  return { signs: [...signs.slice(0, end + 1), ...recovery], isOver: true };
}

/** The signs of the old leader that belong to an election. */
function signsOfOld(past, old, { cause, began, evidence }) {
  const own = past.signs.filter(
    ({ subject, at }) => subject === old.leader && at >= began - SLACK && at > old.from,
  );
  const death =
    cause === "stopped" ? own.findIndex(({ sign, at }) => sign === "died" && at < began + STOP_MS) : -1;
  const before = own.slice(0, Math.max(death, 0));
  return [
    ...(evidence ? [evidence] : []),
    ...before,
    ...course(own.slice(before.length), TROUBLES.died).signs,
  ];
}

/**
 * Without a known leader before it, an election begins with the start of the nodes. But a node whose history
 * begins later may have run all along, and then the cause is forgotten.
 */
function beginning(past, attempts, won) {
  const end = won?.from ?? Infinity;
  const start = past.signs.find(({ sign, at }) => sign === "started" && at <= end);
  return start !== undefined && (won?.term === 1 || haveStarted(past, attempts, -Infinity, end))
    ? { cause: "start", began: start.at }
    : { cause: "unknown", began: attempts[0]?.at ?? null };
}

/** The deaths and pauses of the voters that were absent together between two times, if the rest were no majority. */
function missingIn({ nodes, signs, voters }, from, to) {
  const isVoter = (node) => nodes.some(({ id, voter }) => id === node && voter !== false);
  const changesOf = (sign) => {
    if (sign.sign === "died") return [{ at: sign.at, sign, isBack: false }];
    if (sign.sign === "started") return [{ at: sign.at, sign, isBack: true }];
    if (sign.sign !== "paused" || sign.at - sign.since < PAUSE_MS) return [];
    return [{ at: sign.since, sign, isBack: false }, { at: sign.at, sign, isBack: true }];
  };
  const changes = signs.filter(({ subject }) => isVoter(subject)).flatMap(changesOf).filter(({ at }) => at <= to);
  const absent = new Map();
  const isTooFew = () => voters - absent.size < majorityOf(voters);
  for (const { at, sign, isBack } of changes.sort((one, other) => one.at - other.at)) {
    if (isBack && at > from && isTooFew()) break;
    if (isBack) absent.delete(sign.subject);
    else absent.set(sign.subject, sign);
  }
  return voters > 1 && isTooFew() ? [...absent.values()] : [];
}

function election(past, old, won) {
  const end = won?.from ?? Infinity;
  const all = past.attempts.filter(({ term, at, vote }) => {
    const isInTime = at <= end + SLACK || (vote !== null && term === won.term);
    return term > (old?.term ?? 0) && term <= (won?.term ?? Infinity) && isInTime;
  });
  const found = old === null ? beginning(past, all, won) : endOf(past, old, all, end);
  if (found.began === null) return null;
  const attempts = all.filter(({ at }) => at >= found.began - SLACK);
  const isPart = ({ sign, at, term }) => {
    if (sign === "undone") return term === won?.term && at < end + RECOVERY_MS;
    if (at < found.began - SLACK) return false;
    if (sign === "stands") return at <= end + NEWS_MS && term !== won?.term;
    return ["died", "started"].includes(sign) && at <= end;
  };
  const missing = missingIn(past, found.began, end);
  const signs = new Set([
    ...missing.filter(({ at }) => at > Math.max(found.began - NEWS_MS, old?.from ?? -Infinity)),
    ...(old === null ? [] : signsOfOld(past, old, found)),
    ...past.signs.filter(isPart),
  ]);
  return {
    ...found,
    isElection: true,
    node: old?.leader ?? null,
    old,
    won,
    missing,
    attempts,
    signs: [...signs].sort((one, other) => one.at - other.at),
    isOver: won !== null,
  };
}

/** Whether the cluster has lost its last known leader. One node that hears no leader does not show that. */
function isLost(past, reign) {
  const { nodes, signs, attempts, voters } = past;
  const isGone = ({ sign, subject, at }) =>
    subject === reign.leader && at > reign.from && ["died", "started"].includes(sign);
  if (reign.resigned !== null || signs.some(isGone)) return true;
  if (attempts.some(({ term, vote }) => vote !== null && term > reign.term)) return true;
  const standing = nodes.filter(({ state }) => ["pre_candidate", "candidate"].includes(state)).length;
  const isLed = nodes.some(({ state }) => state === "leader" || state === "follower");
  return standing >= majorityOf(voters) || (standing > 0 && !isLed);
}

function electionsOf(past) {
  const { reigns } = past;
  const elections = reigns.map((won, at) =>
    isRemembered(past, won) ? election(past, reigns[at - 1] ?? null, won) : null,
  );
  const last = reigns.at(-1) ?? null;
  if (last === null || isLost(past, last)) elections.push(election(past, last, null));
  return elections.filter((found) => found !== null);
}

/** Whether a sign begins a trouble. A node that has just started, and hears no leader yet, has none. */
function beginsTrouble(sign, earlier) {
  if (sign.sign === "paused") return sign.at - sign.since >= PAUSE_MS;
  if (sign.sign !== "stands") return sign.sign in TROUBLES;
  return (
    earlier.findLast((other) => ["following", "started", "stands", "leads"].includes(other.sign))?.sign ===
    "following"
  );
}

/** The troubles of one node. `taken` has the signs that belong to other incidents. */
function troublesOf(past, node, taken) {
  const own = past.signs.filter(({ subject }) => subject === node);
  const troubles = [];
  for (const [position, first] of own.entries()) {
    if (taken.has(first) || !beginsTrouble(first, own.slice(0, position))) continue;
    const { signs, isOver } = course(own.slice(position), TROUBLES[first.sign]);
    for (const sign of signs) taken.add(sign);
    const death = signs.find(({ sign }) => sign === "died");
    const isEnd = death !== undefined && ["died", "stopping"].includes(first.sign);
    const cause = isEnd
      ? causeOfDeath(own, death)
      : ({ stands: "lonely", stopping: "died" }[first.sign] ?? causeOf(first));
    const isOwn = (attempt) =>
      attempt.node === node && signs.some(({ sign, at }) => sign === "stands" && at === attempt.at);
    const heard = past.events.findLast(
      (event) => event.kind === "heard" && event.node === node && event.at <= first.at,
    );
    const began = cause === "lonely" ? (heard?.at ?? first.at) : (first.since ?? first.at);
    troubles.push({
      isElection: false,
      cause,
      began,
      node,
      attempts: past.attempts.filter(isOwn),
      signs,
      isOver,
    });
  }
  return troubles;
}

/** All incidents, the earliest first. Each has an `id` that stays while more is learnt about it. */
export function incidentsOf(past) {
  const elections = electionsOf(past);
  const taken = new Set(elections.flatMap(({ signs }) => signs));
  const troubles = [...new Set(past.signs.map(({ subject }) => subject))].flatMap((node) =>
    troublesOf(past, node, taken),
  );
  const idOf = ({ isElection, old, node, signs }) =>
    isElection ? `after ${old?.term}` : `${node} ${signs[0].sign} ${signs[0].id}`;
  return [...elections, ...troubles]
    .map((found) => ({ ...found, id: idOf(found) }))
    .sort((a, b) => a.began - b.began);
}

/**
 * The incident to show unasked: the latest, except a trouble during an election, and a follower's pause or
 * lost connection that is over.
 */
export function latestOf(incidents) {
  const isMinor = ({ isElection, isOver, cause }) =>
    !isElection && isOver && ["paused", "lonely"].includes(cause);
  const last = incidents.findLast(({ isElection }) => isElection);
  const isWithin = ({ isElection, began }) =>
    !isElection && last !== undefined && began <= (last.won?.from ?? Infinity);
  return (
    incidents.findLast((incident) => !isMinor(incident) && !isWithin(incident)) ?? incidents.at(-1) ?? null
  );
}

/** The reigns, each with the time `until` which the cluster followed it: Infinity while it does. */
export function leadersOf(past, incidents) {
  return past.reigns.map((reign, at) => {
    const end = incidents.find(({ old }) => old === reign)?.began ?? past.reigns[at + 1]?.from ?? Infinity;
    return { ...reign, until: Math.max(end, reign.from) };
  });
}
