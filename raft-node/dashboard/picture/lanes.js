// Draws some hundred milliseconds, with a lane for each node: its role, its election timer, and the
// heartbeats.

import { fitted, paint, roundStep, Sketch, termClass } from "./sketch.js";
import { spansOf, timersOf } from "./spans.js";
import { clock, offset } from "./words.js";

/** The width of the break that stands for a time in which nothing happened. */
const BREAK = 22;
const MOST_PARTS = 4;
/** The live picture shows so many milliseconds, unless the scene says otherwise. */
const LIVE_MS = 800;
const TIMER = 32;

const SPANS = {
  waiting: { height: 4, words: () => ["waits for a leader"] },
  following: { height: 4, words: () => [] },
  standing: { height: 8, words: () => [] },
  believing: {
    height: 18,
    words: () => ["stale leader: cannot commit", "stale leader"],
  },
  leading: { height: 18, words: (term) => [`leads term ${term}`, `term ${term}`] },
  unknown: { height: 18, words: () => ["not responding"] },
  paused: { height: 18, words: () => ["paused"] },
  down: { height: 18, words: () => ["down"] },
};

/** The parts of the time that an incident's steps need, without the long waits between them. */
function partsOf(incident, steps, timers, most) {
  const isAround = ({ isLast, from }) => isLast && Math.abs(from - incident.began) < 1000;
  const waits = timers.filter(isAround).map(({ from, deadline }) => deadline - from);
  // No history has the timers of a start.
  if (incident.cause === "start")
    waits.push(Math.min((incident.attempts[0]?.at ?? 0) - incident.began, 3000));
  const timeout = Math.max(250, ...waits);
  const parts = [];
  for (const at of [incident.began, ...steps.map((step) => step.at)].sort((one, other) => one - other)) {
    const last = parts.at(-1);
    if (last !== undefined && at - last.to < timeout * 1.1) last.to = at + timeout * 0.3;
    else parts.push({ from: at - timeout * 0.25, to: at + timeout * 0.3, anchor: at });
  }
  const main = parts.findIndex(({ to }) => to > incident.began);
  parts[main].from += timeout * (incident.cause === "start" ? 0.22 : -0.35);
  parts[main].to += timeout * 0.15;
  const first = Math.max(0, Math.min(main, parts.length - most));
  return parts.slice(first, first + most);
}

/** Gives each part its place, from `left` to `right`. Returns the function from a time to its place. */
function scaleOf(parts, left, right) {
  const pace =
    (right - left - BREAK * (parts.length - 1)) / parts.reduce((sum, { from, to }) => sum + to - from, 0);
  let place = left;
  for (const part of parts) {
    part.left = place;
    part.right = place + (part.to - part.from) * pace;
    place = part.right + BREAK;
  }
  return (at) => {
    const part = parts.find(({ to }) => at <= to);
    if (part === undefined) return right;
    return at >= part.from ? part.left + (at - part.from) * pace : Math.max(left, part.left - BREAK / 2);
  };
}

function drawSpans({ sketch, parts, x, upTo }, spans, y) {
  const shown = spans
    .map((span) => ({ ...span, to: Math.min(span.to, upTo) }))
    .filter(({ from, to }) => from <= to && to > parts[0].from && from < parts.at(-1).to);
  for (const { state, term, from, to } of shown) {
    const half = SPANS[state].height / 2;
    sketch.rect(
      x(from),
      y - half,
      x(to),
      y + half,
      `bar ${state} ${termClass(term ?? 0)}`,
      Math.min(3, half),
    );
  }
  for (const [position, { state, term, from, to }] of shown.entries()) {
    if (from === to) continue;
    // The words go where no later span covers this one.
    const covers = shown
      .slice(position + 1)
      .filter((other) => other.from < to && other.to > from && SPANS[other.state].height > 8);
    const start = Math.max(from, ...covers.map((other) => other.to));
    const end = start < to ? to : Math.min(...covers.map((other) => other.from));
    const left = x(start < to ? start : from);
    const words = SPANS[state].words(term);
    for (const text of words) {
      const fits = (part) =>
        sketch.within(
          [text],
          Math.max(left, part.left),
          Math.min(x(end), part.right),
          state === "waiting" ? y + 12 : y,
          state === "leading" ? "on" : "plain",
        );
      if (parts.some(fits)) break;
    }
  }
}

function drawTimers({ sketch, parts, x, upTo, longest, isLive }, timers, y) {
  for (const part of parts) {
    for (const { from, to, deadline, isHeartbeat, isLast } of timers) {
      const start = Math.max(from, part.from);
      const end = Math.min(to, part.to, upTo);
      if (start > end) continue;
      const isRunning = end === upTo && to > upTo;
      // A vote sets a timer, too, which the next heartbeat replaces within a moment.
      if (!isHeartbeat && !isRunning && !isLive && x(end) - x(start) < 40) continue;
      const point = (at) => [x(at), y - 2 - (TIMER * (deadline - at)) / longest];
      sketch.path([[x(start), y - 2], point(start), point(end), [x(end), y - 2]], "timer");
      if (end < deadline && (isRunning || (isLast && !isLive)))
        sketch.path([point(end), point(Math.min(deadline, part.to))], "rest");
      if (!isLast || isLive) continue;
      if (x(end) - x(start) > 170) sketch.label("election timer", [[x(start) + 8, y - 11]], "plain");
      else if (end < deadline && x(deadline) - x(end) > 260) {
        const [right, top] = point(Math.min(deadline, part.to));
        sketch.label("election timer, interrupted", [[right - 3, top - 12, "end"]], "soft halo");
      }
    }
  }
}

/** Draws the heartbeats that followers noted. */
function drawBeats({ sketch, x, isVisible, longest, lanes }, past) {
  for (const { node, leader, beats } of past.events.filter(({ kind }) => kind === "heard")) {
    if (!lanes.has(leader) || !lanes.has(node)) continue;
    const from = lanes.get(leader);
    const to = lanes.get(node);
    for (const { at, timer } of beats.filter(({ at }) => isVisible(at))) {
      const tip = from < to ? to - 3 - (TIMER * (timer - at)) / longest : to + 3;
      sketch.arrow([x(at), from + (from < to ? 9 : -9)], [x(at), tip], "heartbeat");
    }
  }
}

/** Draws the heartbeats that the old leader sent in vain. */
function drawLost({ sketch, x, isVisible, lanes }, incident) {
  const lost = incident.sent.beats.filter(({ at }) => at > incident.began + 5 && isVisible(at));
  const y = lanes.get(incident.node) + 18;
  for (const { at } of lost) sketch.cross([x(at), y], "refusal");
  if (lost.length === 0) return;
  const after = [x(lost.at(-1).at) + 10, y];
  const before = [x(incident.began) - 8, y, "end"];
  sketch.label("lost heartbeats", [after, before], "bad halo");
}

const TONES = {
  heartbeat: "heartbeat",
  ack: "heartbeat",
  append: "entry",
  snapshot: "entry",
  yes: "grant",
  no: "refusal",
};

/** Draws the messages of a simulator. One that is under way ends in a dot. */
function drawMessages({ sketch, parts, x, upTo, lanes }, messages) {
  for (const { from, to, kind, sent, arrives, lost, label } of messages) {
    if (
      !lanes.has(from) ||
      !lanes.has(to) ||
      sent > upTo ||
      !parts.some((part) => part.from <= sent && sent <= part.to)
    )
      continue;
    const side = Math.sign(lanes.get(to) - lanes.get(from));
    const start = [x(sent), lanes.get(from) + side * 9];
    const end = [x(arrives ?? sent), lanes.get(to) - side * 4];
    const share = Math.min(lost ? 0.5 : 1, arrives > upTo ? (upTo - sent) / (arrives - sent) : 1);
    const reached = start.map((value, axis) => value + (end[axis] - value) * share);
    const tone = TONES[kind] ?? "request";
    if (share === 1) sketch.arrow(start, end, tone);
    else sketch.path([start, reached], `stroke ${tone}`);
    if (lost && share === 0.5) sketch.cross(reached, "refusal");
    else if (share < 1) sketch.dot(reached, tone);
    if (kind === "append" && label) sketch.label(label, [[start[0] + 6, start[1] + side * 10]], "plain halo");
  }
}

function drawAxis({ sketch, parts, x }, scene, incident, y) {
  const words = (at) => (incident === null ? clock(at, scene, "min") : offset(at - incident.began));
  const zero = incident?.began ?? 0;
  for (const [position, part] of parts.entries()) {
    if (position > 0) {
      sketch.rect(part.left - BREAK + 5, 0, part.left - 5, y - 8, "break", 0);
      sketch.path(
        [
          [part.left - BREAK / 2, 6],
          [part.left - BREAK / 2, y + 6],
        ],
        "rule dotted",
      );
    }
    if (incident !== null && (zero < part.from || zero > part.to)) {
      sketch.label(words(part.anchor), [
        [x(part.anchor), y, "middle"],
        [part.right - 3, y, "end"],
      ]);
      continue;
    }
    const tick = roundStep(((part.to - part.from) * 70) / (part.right - part.left));
    for (let at = zero + Math.ceil((part.from - zero) / tick) * tick; at <= part.to; at += tick) {
      sketch.label(words(at), [[x(at), y, "middle"]]);
    }
  }
}

/**
 * Draws an incident up to a time, or the present if `incident` is null. `steps` are those of the `story` that
 * are shown. Returns the function from a time to its place.
 */
export function drawLanes(
  element,
  { scene, past, leaders, frame, nodes },
  { incident, steps, story, upTo, isStepping },
) {
  const { width, left, isNarrow } = frame;
  const timers = new Map(nodes.map((node) => [node.id, timersOf(node, past, scene)]));
  const all = [...timers.values()].flat();
  const span = scene.span ?? LIVE_MS;
  const live = [{ from: scene.now - span, to: scene.now + span * 0.3 }];
  const parts = incident === null ? live : partsOf(incident, story, all, isNarrow ? 2 : MOST_PARTS);
  const x = scaleOf(parts, left, width);
  const isShown = ({ from, to }) => parts.some((part) => from < part.to && to > part.from);
  const longest = Math.max(
    incident === null ? 300 : 1,
    ...all.filter(isShown).map(({ from, deadline }) => deadline - from),
  );
  const pitch = (nodes.length > 5 ? 54 : 64) + (isNarrow ? 12 : 0);
  const lanes = new Map(nodes.map(({ id }, position) => [id, (isNarrow ? 52 : 38) + position * pitch]));
  const bottom = lanes.get(nodes.at(-1).id) + 34;
  const sketch = new Sketch(width, bottom + 9);
  const isVisible = (at) => at <= upTo && parts.some(({ from, to }) => from <= at && at <= to);
  const pen = { sketch, parts, x, upTo, isVisible, longest, lanes, isLive: incident === null };
  for (const [id, y] of lanes) {
    sketch.label(fitted(id, isNarrow ? width / 2 : left - 10), [[0, isNarrow ? y - 43 : y]], "name halo");
    sketch.path(
      [
        [left, y],
        [width, y],
      ],
      "rule",
    );
  }
  for (const [id, y] of lanes) {
    const own = [...steps.entries()].filter(([, { at, node }]) => node === id && isVisible(at));
    sketch.badges(
      own.map(([position, { at }]) => [position + 1, x(at)]),
      y - 21,
    );
  }
  if (incident?.cause === "cut") drawLost(pen, incident);
  for (const node of nodes) {
    const y = lanes.get(node.id);
    drawTimers(pen, timers.get(node.id).filter(isShown), y);
    drawSpans(pen, spansOf(node, past, leaders), y);
    if (node.events === null)
      sketch.label("no event history", [[width - 3, y - 18, "end"]], "soft halo");
  }
  const isRecent =
    scene.messages !== undefined && (incident === null || scene.messages[0]?.sent <= parts[0].from);
  if (isRecent) drawMessages(pen, scene.messages);
  else drawBeats(pen, past);
  drawAxis(pen, scene, incident, bottom);
  if ((isStepping || incident === null) && upTo <= parts.at(-1).to)
    sketch.path(
      [
        [x(upTo), 0],
        [x(upTo), bottom - 10],
      ],
      "cursor",
    );
  paint(element, sketch.tree());
  return x;
}
