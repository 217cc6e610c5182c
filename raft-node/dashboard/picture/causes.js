// Finds out when and why a leader lost its cluster. It names a cause only if an event shows it: otherwise the
// cause is "silent", which says only that the heartbeats ended. The CLI applies the same rules, and
// both are tested against the histories in raft-server/tests/outage-histories.

import { roundsIn, SLACK } from "./past.js";
import { majorityOf } from "./words.js";

/** A leader that hands over because it stops is gone within so many milliseconds. */
export const STOP_MS = 2000;
/** A heartbeat that was sent so much after the last one that arrived is another one. */
const LATER_MS = 5;

/**
 * Takes a time for each follower. Returns the last moment up to which they made a majority with the leader.
 */
function lastMajority(times, voters) {
  const latest = times.toSorted((one, other) => other - one);
  return latest[Math.min(Math.max(majorityOf(voters) - 2, 0), latest.length - 1)] ?? null;
}

/** When a majority last heard the leader; null if no follower has missed it. */
function lastHeard(past, reign, end) {
  const heard = new Map();
  for (const { kind, node, term, at } of past.events) {
    if (term !== reign.term || at > end) continue;
    if (kind === "heard") heard.set(node, at);
    if (kind === "following" && at > heard.get(node)) heard.delete(node);
  }
  return lastMajority([...heard.values()], past.voters);
}

/** The sign with which a problem of a disk began, if the problem lasted until `at`. */
function ailing(signs, at, begins, ends) {
  const last = signs.findLast(
    (sign) => sign.at <= at + SLACK && [begins, ends, "started"].includes(sign.sign),
  );
  return last?.sign === begins ? last : undefined;
}

/** A node treats a data directory that is gone like a full disk. Only the cause tells them apart. */
export const isDataGone = ({ sign, cause }) => sign === "disk_full" && cause === "data_gone";

/** The cause that a sign stands for. */
export const causeOf = (sign) => (isDataGone(sign) ? "data_gone" : sign.sign);

/** Whether each node that took part in these attempts is known to have started between two times. */
export function haveStarted(past, attempts, from, to) {
  const rounds = roundsIn(attempts);
  const nodes = rounds.flatMap(({ node, answers }) => [node, ...answers.map((answer) => answer.from)]);
  const starts = past.signs.filter(({ sign, at }) => sign === "started" && at > from && at <= to + SLACK);
  return nodes.every((node) => starts.some(({ subject }) => subject === node));
}

function handedOver(past, reign, signs, attempt) {
  const order = past.messages.findLast(({ kind, to, term }) => {
    return kind === "timeout_now" && to === attempt.node && term === reign.term;
  });
  const began = Math.min(order?.arrives ?? attempt.at, attempt.at);
  const disk =
    ailing(signs, began, "disk_full", "disk_has_room") ?? ailing(signs, began, "disk_hangs", "disk_answers");
  const isStop = ({ sign, at }) => ["stopping", "died"].includes(sign) && Math.abs(at - began) < STOP_MS;
  const stop = signs.find(isStop);
  return {
    cause: disk === undefined ? (stop === undefined ? "transfer" : "stopped") : causeOf(disk),
    began,
    evidence: disk ?? (stop?.at < began - SLACK ? stop : undefined),
    successor: attempt.node,
  };
}

/** The cause if a process has ended. Its next start may show that its disk was lost, too. */
export function causeOfDeath(signs, death) {
  const later = signs.filter(({ at }) => at > death.at);
  const next = later.findIndex(({ sign }) => sign === "died");
  const life = (next < 0 ? later : later.slice(0, next)).map(({ sign }) => sign);
  return ["went_back", "lost_disk"].find((sign) => life.includes(sign)) ?? "died";
}

/** Whether a node did nothing for most of a time. */
function wasPaused(past, node, from, to) {
  return past.signs.some(({ sign, subject, since, at }) => {
    return (
      sign === "paused" && subject === node && Math.min(at, to) - Math.max(since, from) > (to - from) / 2
    );
  });
}

/** The cause if the leader's process lived on. `first` is the first attempt to replace it. */
function fellSilent(past, reign, signs, heard, first) {
  const { leader, resigned } = reign;
  const isOwn = ({ kind, node, at }) => kind === "sent" && node === leader && at >= reign.from;
  const sent = resigned === null ? undefined : past.events.find(isOwn);
  const missed = first?.at ?? resigned?.at;
  if (heard !== null && wasPaused(past, leader, heard, missed))
    return { cause: "paused", began: heard, sent };
  if (resigned?.cause === "disk_hangs") {
    const evidence = ailing(signs, resigned.at, "disk_full", "disk_has_room");
    return { cause: evidence ? causeOf(evidence) : "disk_hangs", began: resigned.at, evidence, sent };
  }
  if (resigned?.cause === "removed") return { cause: "removed", began: resigned.at, sent };
  const wasListening = heard === null || first === undefined || !wasPaused(past, first.node, heard, missed);
  if (sent !== undefined && resigned.cause === "quorum_lost") {
    const answered = lastMajority(sent.answered, past.voters) ?? reign.from;
    const isOneWay = heard === null || Math.abs(heard - answered) > (resigned.at - answered) / 2;
    if (isOneWay || !wasListening) return { cause: "unanswered", began: answered, sent };
  }
  if (heard === null) return { cause: "unknown", began: missed ?? null, sent };
  const wasSending = sent?.beats.filter(({ at }) => at > heard + LATER_MS).length > 1;
  return { cause: wasSending && wasListening ? "cut" : "silent", began: heard, sent };
}

/**
 * Returns the `cause` of the end of a reign, and the time at which that end `began`, or null if nothing shows
 * it. `attempts` are those to replace the leader, and `end` is the time at which one succeeded.
 */
export function endOf(past, reign, attempts, end) {
  const signs = past.signs.filter(({ subject }) => subject === reign.leader);
  const transfer = attempts.find(({ trigger, term }) => trigger === "transfer" && term === reign.term + 1);
  if (transfer !== undefined) return handedOver(past, reign, signs, transfer);
  const heard = lastHeard(past, reign, end);
  const first = attempts.find(({ at }) => at >= (heard ?? reign.from));
  const missed = Math.min(first?.at ?? end, reign.resigned?.at ?? end) + SLACK;
  const last = signs.find(
    ({ sign, at }) => ["died", "failed"].includes(sign) && at > reign.from && at <= missed,
  );
  if (last?.sign === "failed") return { cause: "failed", began: last.at };
  if (last !== undefined) return { cause: causeOfDeath(signs, last), began: last.at };
  const restart = signs.find(({ sign, at }) => sign === "started" && at > reign.from && at <= missed);
  if (restart !== undefined && heard === null) {
    const isStart = attempts.length > 0 && haveStarted(past, attempts, reign.from, end);
    return { cause: isStart ? "start" : "unknown", began: restart.at };
  }
  return fellSilent(past, reign, signs, heard, first);
}
