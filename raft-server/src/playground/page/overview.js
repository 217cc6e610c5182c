// Shows the run in the dashboard's picture: who led, the timers and messages of the last moments, and the last vote.

import { byId } from "./dashboard/dom.js";
import { Picture } from "./dashboard/picture/picture.js";
import { eventsOf } from "./dashboard/picture/scene.js";
import { between, countUpTo, endOf } from "./film.js";

/** How much of the past the picture gets of messages and timers, in microseconds. */
const RECENT = 1_000_000;
/** How much of it the picture shows at once. */
const SPAN_MS = 450;

const picture = new Picture(byId("overview"), { live: true });
/** For each track of notes: the events that were made of it last, so that the picture sees when they change. */
const made = new WeakMap();

/** A server's events up to now. A later note with the same id replaces an earlier one. */
function eventsAt({ notes, machines }, now) {
  const counts = `${countUpTo(notes, now)} ${countUpTo(machines, now)}`;
  if (made.get(notes)?.counts === counts) return made.get(notes).events;
  const crashes = between(machines, 0, now)
    .filter((machine, place) => !machine.up && machines[place - 1]?.up)
    .map(({ at }) => ({ at, key: at, event: { kind: "crashed", at: at / 1000 } }));
  const noted = between(notes, 0, now)
    .map(({ at, run, offset, note }) => ({ at, key: `${run} ${note.id}`, event: eventsOf({ events: [note] }, offset / 1000)[0] }));
  const byKey = new Map();
  for (const { key, event } of [...noted, ...crashes].sort((one, other) => one.at - other.at)) {
    byKey.delete(key);
    byKey.set(key, event);
  }
  made.set(notes, { counts, events: [...byKey.values()] });
  return made.get(notes).events;
}

function timersOf({ id, tracks: { states } }, now) {
  const recent = states.slice(Math.max(0, countUpTo(states, now - RECENT) - 1), countUpTo(states, now));
  return recent
    .filter((state, place) => state.deadline !== null && state.deadline !== recent[place - 1]?.deadline)
    .map(({ at, deadline }) => ({ node: id, at: at / 1000, deadline: deadline / 1000 }));
}

export function showOverview({ film }, servers, now) {
  const idOf = (position) => film.servers[position]?.id;
  const node = ({ id, role, state, machine, timer, tracks }) => ({
    id,
    state: machine?.paused ? "silent" : role,
    term: state?.term ?? 0,
    voter: role !== "learner",
    deadline: machine?.up && timer ? timer.deadline / 1000 : undefined,
    events: machine ? eventsAt(tracks, now) : null,
    samples: [],
    // The stage shows the logs.
    log: null,
  });
  const message = (flight) => ({ ...flight, from: idOf(flight.from), to: idOf(flight.to), sent: flight.at / 1000, arrives: endOf(flight) / 1000 });
  const marks = between(film.lines, 0, now).filter((line) => line.outside);
  picture.show({
    now: now / 1000,
    wall: false,
    span: SPAN_MS,
    nodes: servers.map(node),
    messages: between(film.messages, now - RECENT, now).filter(({ kind }) => kind !== "other").map(message),
    timers: servers.flatMap((server) => timersOf(server, now)),
    marks: marks.map(({ at, server, text }) => ({ at: at / 1000, node: idOf(server), text })),
  });
}
