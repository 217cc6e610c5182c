// Aligns the clocks of the nodes.
//
// Each run of a node counts time from its own start, and `origin_us` says when that was. The origin is
// measured now, but clocks drift, so it may be wrong for an earlier election. Messages correct it: each one
// arrived after it was sent.

/** A correction leaves a message this long for its way, if the answers allow it. In milliseconds. */
const TRIP = 0.1;
/** Pre-votes are repeated. Two notes of one that are further apart may be of different messages. */
const SAME_PRE_VOTE = 1000;
/** So long after an election, the origin is better than the election's correction. */
const FADED = 10_000;

const MESSAGES = ["asked", "answered", "hand_over"];

const roughly = (run, us) => run.origin_us / 1000 + us / 1000;

/** Names a message, so that its sender and its receiver give it the same name. Null for other events. */
export function nameOfMessage(node, event) {
  if (!MESSAGES.includes(event.kind)) return null;
  const ends = event.sent ? [node, event.peer] : [event.peer, node];
  return JSON.stringify([event.kind, ...ends, event.pre_vote, event.granted, event.for_term ?? event.term]);
}

/** The messages that one run sent once and another received once, by term, the latest term first. */
function messagesByTerm(runs) {
  const notes = new Map();
  for (const run of runs) {
    for (const event of run.events) {
      const name = nameOfMessage(run.node_id, event);
      if (name !== null) notes.set(name, [...(notes.get(name) ?? []), { run, event }]);
    }
  }
  const terms = new Map();
  for (const both of notes.values()) {
    const sent = both.find(({ event }) => event.sent);
    const received = both.find(({ event }) => !event.sent);
    if (both.length !== 2 || !sent || !received || both.some(({ event }) => event.count > 1)) continue;
    const trip = roughly(received.run, received.event.at_us) - roughly(sent.run, sent.event.at_us);
    if (sent.event.pre_vote && Math.abs(trip) > SAME_PRE_VOTE) continue;
    const term = sent.event.for_term ?? sent.event.term + 1;
    terms.set(term, [...(terms.get(term) ?? []), { sent, received, trip }]);
  }
  return [...terms].sort(([one], [other]) => other - one).map(([, messages]) => messages);
}

/**
 * The least change of a run's correction with which its messages to and from the settled runs go forwards in
 * time.
 */
function corrected(run, messages, settled, corrections) {
  let least = -Infinity;
  let most = Infinity;
  for (const { sent, received, trip } of messages) {
    if (received.run === run && settled.has(sent.run))
      least = Math.max(least, corrections.get(sent.run) - trip);
    if (sent.run === run && settled.has(received.run))
      most = Math.min(most, corrections.get(received.run) + trip);
  }
  const room = Math.min(TRIP, (most - least) / 2);
  return Math.min(Math.max(corrections.get(run), least + room), most - room);
}

/** Interpolates between corrections, which are pairs of a time and a correction, the earliest first. */
function between(anchors, us) {
  const next = anchors.findIndex(([at]) => at > us);
  if (next <= 0) return anchors.at(next)?.[1] ?? 0;
  const [from, before] = anchors[next - 1];
  const [to, after] = anchors[next];
  return before + ((after - before) * (us - from)) / (to - from);
}

/**
 * Takes the histories of runs. Returns for each a function from its microseconds to milliseconds of the
 * common clock.
 */
export function align(runs) {
  const corrections = new Map(runs.map((run) => [run, 0]));
  const anchors = new Map(runs.map((run) => [run, []]));
  for (const messages of messagesByTerm(runs)) {
    const ends = messages.flatMap(({ sent, received }) => [sent, received]);
    const timesOf = (run) => ends.filter((end) => end.run === run).map(({ event }) => event.at_us);
    // The candidate has talked to all others, so they take its time.
    const involved = [...new Set(ends.map(({ run }) => run))].sort(
      (a, b) => timesOf(b).length - timesOf(a).length,
    );
    const settled = new Set();
    for (const run of involved) {
      corrections.set(run, corrected(run, messages, settled, corrections));
      settled.add(run);
      anchors.get(run).push([Math.min(...timesOf(run)), corrections.get(run)]);
    }
  }
  return new Map(
    runs.map((run) => {
      const own = anchors.get(run).sort(([one], [other]) => one - other);
      const latest = Math.max(run.events.at(-1)?.at_us ?? 0, run.samples.at(-1)?.at_us ?? 0);
      if (own.length > 0 && latest - own.at(-1)[0] > FADED * 1000) own.push([latest, 0]);
      return [run, (us) => roughly(run, us) + between(own, us)];
    }),
  );
}
