// Turns the histories of nodes, as `GET /api/history` has them, into a scene: the plain data that the picture
// shows.
//
// All times of a scene are milliseconds on one clock, and their names have no `_us`. A scene has
//
//   now       the present
//   wall      whether its times are Unix times
//   nodes     each with `id`, `state`, `term`, `voter`, `samples`, and `events` and `log`, which may be null
//
// A simulator may add
//
//   messages  { from, to, kind, sent, arrives, lost, label }, also those under way
//   timers    { node, at, deadline }, for each reset of an election timer
//   marks     { at, node, text }, which become steps of the story
//   span      how much of the past the live picture shows
//
// and, among a node's events, { kind: "crashed", at }.

import { align } from "./clocks.js";

const clockOf = (offset) => (typeof offset === "function" ? offset : (us) => offset + us / 1000);

/** Converts each field that ends in `_us`. */
function converted(fields, convert) {
  const result = {};
  for (const [name, value] of Object.entries(fields)) {
    if (name.endsWith("_us")) result[name.slice(0, -3)] = value === null ? null : convert(value);
    else result[name] = value;
  }
  return result;
}

/**
 * The events of a history. `offset` is the time at which its clock was 0, or a function that converts its
 * times.
 */
export function eventsOf(history, offset) {
  const clock = clockOf(offset);
  return history.events.map((raw) => {
    const event = converted(raw, clock);
    if (raw.beats) event.beats = raw.beats.map((beat) => converted(beat, clock));
    if (raw.answered) event.answered = Object.values(raw.answered).map(clock);
    return event;
  });
}

/** The samples of a history; `offset` as above. */
export function samplesOf(history, offset) {
  const clock = clockOf(offset);
  return history.samples.map((raw) => ({ ...converted(raw, (us) => us / 1000), at: clock(raw.at_us) }));
}

const LABELS = { start: "no-op", members: "members", snapshot: "snapshot", level: "version", write: "write" };

/** The end of the log in a history. */
export function logOf(history) {
  const entries = history.log.map(({ index, term, kind, text }) => ({
    index,
    term,
    label: text ?? LABELS[kind] ?? "",
  }));
  return { commit: history.commit_index, entries };
}

/** Makes scenes of real nodes. It aligns their clocks again only when a history has grown. */
export class Scenes {
  #sources = [];
  #aligned = new Map();

  /**
   * Each member has `id`, `state`, `term`, `voter`, and `runs`: the histories of its runs, the earliest
   * first.
   */
  of(members, now) {
    const runs = members.flatMap((member) => member.runs);
    const sources = runs.flatMap((run) => [run.events, run.samples, run.origin_us]);
    if (
      sources.length !== this.#sources.length ||
      sources.some((source, at) => source !== this.#sources[at])
    ) {
      this.#sources = sources;
      const convert = ([run, clock]) => [
        run.events,
        { events: eventsOf(run, clock), samples: samplesOf(run, clock) },
      ];
      this.#aligned = new Map([...align(runs)].map(convert));
    }
    const nodes = members.map(({ runs, ...member }) => {
      const all = (part) => runs.flatMap((run) => this.#aligned.get(run.events)[part]);
      const isKnown = runs.length > 0;
      return {
        ...member,
        events: isKnown ? all("events") : null,
        samples: all("samples"),
        log: isKnown ? logOf(runs.at(-1)) : null,
      };
    });
    return { now, wall: true, nodes };
  }
}
