// Looks up what a film shows at a moment. All times are microseconds. raft-sim/src/timeline has the form of a film.

/** How long a message that never got under way is shown. */
const LOST_FOR = 3600;
/** No message of a simulated network travels longer. */
const LONGEST_WAY = 6_000_000;
/** How long a log shows which entry was replaced. */
const REPLACED_FOR = 1_500_000;
const ROUTINE = new Set(["heartbeat", "ack", "other"]);

export const seconds = (at) => `${(at / 1e6).toFixed(4)} s`;
export const isRoutine = (message) => ROUTINE.has(message.kind);
export const endOf = (message) => message.arrives ?? message.at + LOST_FOR;

/** How many items of a track have happened by `now`. */
export function countUpTo(track, now) {
  let low = 0;
  let high = track.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (track[middle].at <= now) low = middle + 1;
    else high = middle;
  }
  return low;
}

export const between = (track, from, until) => track.slice(countUpTo(track, from - 1), countUpTo(track, until));
const latest = (track, now) => track[countUpTo(track, now) - 1];

/** The servers that are in use, each with its position in the film. */
export function serversAt({ film, about }, now) {
  const servers = film.servers.map((server, position) => {
    const machine = latest(server.machines, now);
    const state = machine?.empty ? undefined : latest(server.states, now);
    const role = machine === undefined ? "unknown" : machine.up ? state?.role ?? "follower" : "down";
    return { id: server.id, position, machine, state, role, timer: timerOf(server.states, now), tracks: server };
  });
  return servers.filter((server) => server.machine !== undefined || about.kind === "recording");
}

/** When the election timer was last set, and when it runs out. */
function timerOf(states, now) {
  let place = countUpTo(states, now) - 1;
  const deadline = states[place]?.deadline ?? null;
  if (deadline === null) return null;
  while (states[place - 1]?.deadline === deadline) place -= 1;
  return { set: states[place].at, deadline };
}

/** The end of a server's log. An entry that has just replaced another one has that one as `replaced`. */
export function logOf({ machine, state, tracks }, now) {
  if (state === undefined) return [];
  const count = countUpTo(tracks.logs, now);
  const recent = tracks.logs.slice(Math.max(0, countUpTo(tracks.logs, now - REPLACED_FOR) - 1), count);
  const before = recent.flatMap((log) => log.entries);
  const kept = (recent.at(-1)?.entries ?? []).filter((entry) => machine.up || entry.index <= state.durable);
  return kept.map((entry) => ({
    ...entry,
    committed: entry.index <= state.commit,
    replaced: before.findLast((old) => old.index === entry.index && old.term !== entry.term),
  }));
}

export const messagesAt = ({ film }, now) =>
  between(film.messages, now - LONGEST_WAY, now).filter((message) => now < endOf(message));

/** The next moment with a sentence. If none comes soon, the next arrival of a message. */
export function nextStep({ film }, now) {
  const line = film.lines[countUpTo(film.lines, now)];
  if (line !== undefined && line.at - now < 1_000_000) return line.at;
  const arrivals = between(film.messages, now - 100_000, now + 100_000).map(endOf).filter((at) => at > now);
  return Math.min(now + 100_000, ...arrivals);
}

/** The last moment before this one with a sentence. */
export const stepBefore = ({ film }, now) => Math.max(latest(film.lines, now - 1)?.at ?? 0, Math.min(film.from, now) - 1);
