// Tells an incident in sentences, with the words of the Raft paper.

import { isDataGone } from "./causes.js";
import { roundsIn, SLACK } from "./past.js";
import { clock, counted, downtime, lasting, listed, majorityOf } from "./words.js";

/** A story tells the first and the last attempts, and counts those between them. */
const TOLD_ATTEMPTS = 3;
const TOLD_SIGNS = 8;

const HEARTBEATS = "Each heartbeat of the leader resets the followers’ election timers.";

/** Each cause in a few words, for the node that it is about. */
const CAUSES = {
  start: () => "the servers started",
  died: (node) => `${node}’s process exited`,
  lost_disk: (node) => `${node} lost its disk`,
  went_back: (node) => `${node}’s disk was rolled back`,
  failed: (node) => `${node} failed`,
  paused: (node) => `${node} was paused`,
  cut: (node) => `${node} was partitioned`,
  silent: (node) => `${node} stopped responding, for an unknown reason`,
  unanswered: (node) => `${node} lost contact with a quorum`,
  disk_full: (node) => `${node} could not extend its log`,
  data_gone: (node) => `${node}’s data directory was deleted, moved or replaced`,
  disk_hangs: (node) => `${node}’s disk stopped responding`,
  transfer: (node) => `${node} transferred leadership`,
  stopped: (node) => `${node} transferred leadership, and its process exited`,
  removed: (node) => `${node} left the cluster`,
  lonely: (node) => `${node} lost contact with the leader`,
  unknown: () => "the cause is unknown",
};

/** The first step of an election, where no sign tells it. */
const OPENINGS = {
  paused: (node) => `${HEARTBEATS} Then ${node} is paused, and sends no more.`,
  cut: (node) => `${HEARTBEATS} Then ${node} is partitioned: it keeps sending them, but they do not arrive.`,
  silent: (node) =>
    `${HEARTBEATS} Then no more arrive from ${node}. It may be paused, partitioned or powered off.`,
  unanswered: (node) =>
    `${node} hears from a majority for the last time. Without one, it can commit nothing.`,
  lonely: (node) => `${HEARTBEATS} Then no more arrive at ${node}.`,
  start: () => "Servers start as followers. Each waits for a leader until its election timer expires.",
};

function undone({ subject, from, to, writes, leader }) {
  const entries = from === to ? `entry ${from}` : `entries ${from} to ${to}`;
  const lost =
    writes === 0 ? "" : ` That discards ${counted(writes, "unacknowledged write")}.`;
  return `${subject} drops its uncommitted ${entries}, because the log of the leader ${leader} differs.${lost}`;
}

function resigned({ subject, reason, cause }) {
  if (cause === "quorum_lost") {
    return `${subject} has not heard from a majority for an election timeout, and steps down.`;
  }
  return cause === "later_term"
    ? `${subject} learns of a later term, and steps down.`
    : `${subject} steps down: ${reason}.`;
}

const SIGNS = {
  died: ({ subject, kind }) =>
    `${subject}’s process exits.${kind === "crashed" ? "" : " The others see its connections close."}`,
  stopping: ({ subject }) => `${subject} starts to shut down.`,
  started: ({ subject, empty }) => `${subject} restarts${empty ? ", with an empty disk" : ""}.`,
  paused: ({ subject, since, at }) => `${subject} resumes after a pause of ${lasting(at - since)}.`,
  failed: ({ subject, reason }) => `${subject} fails: ${reason}.`,
  following: ({ subject, leader, term }) =>
    `${subject} hears from ${leader}, and follows it in term ${term}.`,
  lost_disk: ({ subject }) =>
    `${subject} has lost its log and its votes. It may not vote until it has caught up.`,
  went_back: ({ subject }) =>
    `${subject}’s disk was rolled back. It may not vote until it has caught up.`,
  admitted: ({ subject }) => `${subject} may vote again.`,
  installed: ({ subject, index }) =>
    `${subject} installs the leader’s snapshot, which ends at entry ${index}.`,
  removed: ({ subject }) => `${subject} learns that it was removed.`,
  disk_full: (sign) => {
    const problem = isDataGone(sign) ? "files are gone from its data directory" : "log cannot be extended";
    return `${sign.subject}’s ${problem}. It should lead only if no other server can.`;
  },
  disk_has_room: ({ subject }) => `${subject} can write to its disk again.`,
  disk_hangs: ({ subject }) =>
    `${subject}’s disk is not responding, so it can store neither entries nor a vote.`,
  disk_answers: ({ subject, since, at }) => `${subject}’s disk responds again, after ${lasting(at - since)}.`,
  undone,
  resigned,
};

/** The answers of a round that came in time. */
const answersOf = (round, end) => round.answers.filter(({ at, arrives }) => (arrives ?? at) <= end + SLACK);

/**
 * The voters that granted a round, in the order in which their answers arrived. A slow voter can answer the
 * requests of an earlier round too, and counts once.
 */
function grantsOf(round, end) {
  const grants = answersOf(round, end).filter(({ kind }) => kind === "yes");
  return [...new Set(grants.map(({ from }) => from))];
}

function refusalsOf(round, end) {
  const reasons = new Map();
  for (const { kind, from, reason } of answersOf(round, end)) {
    if (kind === "no") reasons.set(reason, new Set([...(reasons.get(reason) ?? []), from]));
  }
  const refusal = ([reason, voters]) => {
    return ` ${listed([...voters])} ${voters.size === 1 ? "refuses:" : "refuse, each because"} ${reason}.`;
  };
  return [...reasons].map(refusal).join("");
}

/** How many servers vote: the candidate, and those that it asked. */
function votersOf(past, round) {
  const asked = new Set(round.requests.filter(({ sent }) => sent !== null).map(({ to }) => to));
  return asked.size > 0 ? asked.size + 1 : past.voters;
}

function preVote(attempt, { isFirst, tries, end }) {
  const { node, pre, vote, trigger } = attempt;
  const timer = `${node}’s election timer expires${isFirst ? " first: timeouts are randomized" : ""}. It asks`;
  const opening = { timer, death: `${node} does not wait for its timer. It asks` }[trigger] ?? `${node} asks`;
  const until = vote?.at ?? end;
  const grants = grantsOf(pre, until);
  const yes = grants.length === 0 ? "" : ` ${listed(grants)} ${grants.length === 1 ? "says" : "say"} yes.`;
  const again = tries > 1 ? ` It asks ${tries} times, and its term stays the same.` : "";
  return `${opening} for pre-votes.${yes}${refusalsOf(pre, until)}${again}`;
}

/** The steps of a round of votes: the candidacy, and its result. */
function voting(past, { node, term, vote }, won) {
  const voters = votersOf(past, vote);
  const asks =
    voters === 1 ? "and votes for itself" : "votes for itself, and sends RequestVote to the others";
  const steps = [
    {
      at: vote.at,
      node,
      text: `${node} becomes a candidate in term ${term}${voters === 1 ? "" : ","} ${asks}.`,
    },
  ];
  const hasWon = won?.term === term && won.leader === node;
  const end = hasWon ? won.from : Infinity;
  const grants = grantsOf(vote, end).slice(0, hasWon ? majorityOf(voters) - 1 : voters);
  const yes =
    grants.length === 0 ? "" : `${listed(grants)} ${grants.length === 1 ? "votes" : "vote"} for ${node}.`;
  const answers = `${yes}${refusalsOf(vote, end)}`.trim();
  if (hasWon) {
    const majority = `${majorityOf(voters)} of ${voters} ${voters === 1 ? "is" : "are"} a majority`;
    steps.push({ at: won.from, node, text: `${answers} ${majority}: ${node} leads term ${term}.`.trim() });
  } else if (answers !== "") {
    const last = vote.answers.at(-1);
    steps.push({
      at: last.arrives ?? last.at,
      node,
      text: `${answers} ${node} has ${grants.length + 1} of ${voters} votes.`,
    });
  }
  return steps;
}

/** The terms in which several candidates stood and none won, each told when the next attempt shows that. */
function splitVotes(attempts) {
  const candidacies = attempts.filter(({ vote }) => vote !== null);
  return [...new Set(candidacies.map(({ term }) => term))].flatMap((term) => {
    const rivals = candidacies.filter((attempt) => attempt.term === term);
    const next = attempts.find((attempt) => attempt.term > term && attempt.at > rivals.at(-1).vote.at);
    if (rivals.length < 2 || next === undefined) return [];
    const names = listed(rivals.map(({ node }) => node));
    const text = `${names} have split the vote: term ${term} has no leader. New random timers make another tie unlikely.`;
    return [{ at: next.at, node: null, text }];
  });
}

/** How many of a node's rounds of pre-votes failed. A node records repeated rounds with the last one, which may succeed. */
function failedRounds(attempts, node) {
  const own = attempts.filter((attempt) => attempt.node === node && attempt.pre !== null);
  return own.reduce((sum, { pre, vote }) => sum + pre.count - Number(vote !== null), 0);
}

function stepsOfAttempts(past, { attempts, won, isElection }) {
  const failed = (node) => attempts.filter((attempt) => attempt.node === node && attempt.vote === null);
  const distinct = attempts.filter((attempt) => attempt.vote !== null || failed(attempt.node)[0] === attempt);
  const left = distinct
    .slice(TOLD_ATTEMPTS, -TOLD_ATTEMPTS)
    .filter(({ node, term }) => term !== won?.term || node !== won.leader);
  const told = distinct.filter((attempt) => !left.includes(attempt));
  const steps = told.flatMap((attempt) => {
    const { node, at, pre, vote } = attempt;
    const tries = vote === null ? failedRounds(attempts, node) : 1;
    const context = {
      isFirst: isElection && past.voters > 1 && attempt === attempts[0],
      tries,
      end: won?.from ?? Infinity,
    };
    const isAlone = vote !== null && votersOf(past, vote) === 1;
    const asking = pre === null || isAlone ? [] : [{ at, node, text: preVote(attempt, context) }];
    return [...asking, ...(vote === null ? [] : voting(past, attempt, won))];
  });
  const more =
    left.length === 0
      ? []
      : [
          {
            at: left[0].at,
            node: null,
            text: `${counted(left.length, "more attempt fails", "more attempts fail")}.`,
          },
        ];
  return [...splitVotes(told), ...steps, ...more];
}

/** The steps that only the old and the new leader take. */
function stepsOfLeaders({ node, began, successor, sent, won }) {
  const steps = [];
  if (successor !== undefined) {
    const text = `${node} has brought ${successor}’s log up to date, and tells it to start an election at once (TimeoutNow).`;
    steps.push({ at: began, node, text });
  }
  if (sent !== undefined && sent.unconfirmed !== null && sent.last_index > sent.commit_index) {
    const entries = counted(sent.last_index - sent.commit_index, "entry", "entries");
    const text = `${node} appends ${entries} to its log, but cannot commit without responses from a majority.`;
    steps.push({ at: sent.unconfirmed, node, text });
  }
  if (won && won.committed !== null) {
    const text = `${won.leader} commits an entry of its own term, and with it all earlier entries. Writes succeed from here on.`;
    steps.push({ at: won.committed, node: won.leader, text, isLast: true });
  }
  return steps;
}

/** The steps of an incident, each with `at`, `node` and `text`. `marks` are further steps. */
export function stepsOf(past, incident, marks = []) {
  const { cause, began, node, isElection } = incident;
  const hasOpening = cause in OPENINGS && (isElection || cause === "lonely");
  const opening = hasOpening
    ? [{ at: began, node: node ?? incident.signs[0]?.subject, text: OPENINGS[cause](node) }]
    : [];
  if (cause === "paused" && !isElection)
    opening.push({ at: began, node, text: `${node} is paused.` });
  const isTold = ({ sign, at, since }) => {
    if (sign === "paused") return cause === "paused" && since < began + (at - since);
    return sign in SIGNS && !(sign === "started" && cause === "start");
  };
  const signs = incident.signs.filter(isTold).slice(0, TOLD_SIGNS);
  const told = signs.map((sign) => ({ at: sign.at, node: sign.subject, text: SIGNS[sign.sign](sign) }));
  const leaders = stepsOfLeaders(incident);
  const before = leaders.filter(({ isLast }) => !isLast);
  const after = leaders.filter(({ isLast }) => isLast);
  const steps = [...marks, ...opening, ...told, ...before, ...stepsOfAttempts(past, incident), ...after];
  return steps.sort((one, other) => one.at - other.at);
}

function titleOf({ isElection, cause, node, old, won, began }) {
  if (!isElection) return CAUSES[cause](node);
  if (won === null)
    return old === null ? "No leader has been elected yet" : `No leader has replaced ${old.leader} yet`;
  const time = downtime(Math.max(won.from - began, 0));
  if (old === null || cause === "start") return `${won.leader} won the election of term ${won.term}`;
  return old.leader === won.leader
    ? `${won.leader} was re-elected after ${time}`
    : `${won.leader} took over from ${old.leader} in ${time}`;
}

/** The `title` of an incident, and the `facts` below it. `leaders` are the reigns with their ends. */
export function headlineOf(incident, leaders, scene) {
  const { isElection, cause, node, won, began, signs } = incident;
  const facts = [clock(began, scene)];
  if (isElection) facts.push(CAUSES[cause](node));
  const missing = incident.missing ?? [];
  for (const [kind, state] of [["died", "down"], ["paused", "paused"]]) {
    const some = missing.filter(({ sign }) => sign === kind).map(({ subject }) => subject).sort();
    if (some.length > 0) facts.push(`${listed(some)} ${some.length === 1 ? "was" : "were"} ${state}`);
  }
  if (won && won.committed !== null && cause !== "start") {
    // Without a cause, the beginning is only the first thing that a node remembers.
    const least = cause === "unknown" ? "at least " : "";
    facts.push(`no write could commit for ${least}${downtime(won.committed - began)}`);
  }
  const reign = isElection ? undefined : leaders.find(({ from, until }) => from <= began && began < until);
  if (reign !== undefined) facts.push(`${reign.leader} led term ${reign.term}`);
  const writes = Math.max(0, ...signs.filter(({ sign }) => sign === "undone").map(({ writes }) => writes));
  if (writes > 0) facts.push(`${counted(writes, "unacknowledged write was", "unacknowledged writes were")} discarded`);
  return { title: `${missing.length > 0 ? "Quorum was lost. " : ""}${titleOf(incident)}`, facts };
}

const MESSAGES = {
  pre_vote: ({ to, term }) => `asks ${to} for a pre-vote for term ${term}`,
  vote: ({ to, term }) => `asks ${to} for its vote in term ${term}`,
  yes: ({ to, isPre, term }) => (isPre ? `would vote for ${to}` : `votes for ${to} in term ${term}`),
  no: ({ to, isPre, reason }) => `refuses ${to} its ${isPre ? "pre-vote" : "vote"}: ${reason}`,
};

/** The messages of an incident's attempts, each with a `text` that follows the name of its sender. */
export function messagesIn({ attempts }) {
  const rounds = roundsIn(attempts);
  const messages = rounds.flatMap(({ requests, answers }) => [...requests, ...answers]);
  return messages
    .map((message) => ({ ...message, text: MESSAGES[message.kind](message) }))
    .sort((a, b) => a.at - b.at);
}

/** Says where the last entry is. `nodes` have logs, and `isCommitted` takes an entry. */
export function whereIsTheWrite(nodes, voters, isCommitted) {
  const leader = nodes
    .filter(({ state }) => state === "leader")
    .sort((one, other) => other.term - one.term)[0];
  const last = leader?.log.entries.at(-1);
  if (last === undefined) return "No server leads, so no entry can be committed.";
  const isSame = (entry) => (other) =>
    other.index === entry.index && other.term === entry.term && other.durable !== false;
  const holders = (entry) =>
    nodes.filter(({ voter, log }) => voter !== false && log.entries.some(isSame(entry)));
  const open = leader.log.entries.find((entry) => !isCommitted(entry));
  if (open !== undefined) {
    const count = holders(open).length;
    const where = `Entry ${open.index}${open.label ? ` (${open.label})` : ""} is on ${count} of ${counted(voters, "server")}.`;
    if (open.term < leader.term) {
      return `${where} It is of an earlier term, so counting copies does not commit it: only an entry of term ${leader.term} can.`;
    }
    const waits =
      count < majorityOf(voters) ? `once ${majorityOf(voters)} have stored it` : "once they acknowledge it";
    return `${where} ${leader.id} commits it ${waits}.`;
  }
  const isStray = (entry) =>
    !isCommitted(entry) && entry.term < leader.term && entry.index >= leader.log.entries[0].index;
  const strays = nodes.filter(({ log }) => log.entries.some(isStray)).map(({ id }) => id);
  const rest =
    strays.length === 0
      ? ""
      : ` The leader’s entries will replace the uncommitted ones of ${listed(strays)}.`;
  return `All entries up to ${last.index} are committed: a majority has stored them.${rest}`;
}
