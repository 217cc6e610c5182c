// Draws the last hour: the leaders, the incidents, and the curves of the samples.

import { paint, roundStep, Sketch, termClass } from "./sketch.js";
import { amount, clock, lasting } from "./words.js";

const MINUTE = 60_000;
/** A young cluster gets a shorter strip than an hour. Each has the distance of its ticks. */
const SPANS = [
  [1, 0.25],
  [2, 0.5],
  [5, 1],
  [10, 2],
  [20, 5],
  [30, 5],
  [60, 10],
].map((pair) => pair.map((n) => n * MINUTE));
/** The strip of a real cluster moves in so many steps, so that an idle page seldom draws it. */
const MOVES = 120;
/** Samples that are further apart have a gap between them. */
const GAP_MS = 15_000;
/** The height of a curve, and of its row, which has a line of labels above the curve. */
const CURVE = 16;
const ROW = 36;

const rate = (sample, count) => (count * 1000) / sample.span;

/**
 * The curves. Latencies are the maximum of each sample, because a mean hides stalls. `pick` chooses one of the
 * samples that the nodes took at about the same time.
 */
const CURVES = [
  {
    name: "Writes/s",
    kind: "writes",
    value: (sample) => rate(sample, sample.writes),
    // A follower that catches up commits more than the clients write.
    pick: (points) => points.find(({ node, leader }) => node === leader) ?? points[0],
    words: ({ value }) => amount(value),
  },
  {
    name: "Commit",
    kind: "commit",
    value: (sample) => sample.commit_max,
    pick: (points) => points.at(-1),
    words: ({ value }) => lasting(value),
  },
  {
    name: "fsync",
    kind: "sync",
    value: (sample) => sample.sync_max,
    pick: (points) => points.at(-1),
    words: ({ value, node }) => `${lasting(value)} at ${node}`,
  },
];

function pointsOf(nodes, curve, from) {
  const slots = new Map();
  for (const { id, samples } of nodes) {
    for (const sample of samples ?? []) {
      const value = curve.value(sample);
      if (value === null || sample.at <= from) continue;
      const slot = Math.floor(sample.at / 10_000);
      slots.set(slot, [...(slots.get(slot) ?? []), { ...sample, node: id, value }]);
    }
  }
  const picked = [...slots.values()].map((points) => curve.pick(points.sort((a, b) => a.value - b.value)));
  return picked.sort((one, other) => one.at - other.at);
}

function drawCurve(sketch, curve, points, { x, left, isNarrow }, top) {
  const base = top + ROW - 3;
  sketch.label(curve.name, [[0, isNarrow ? top + 7 : base - 7]], "soft halo");
  sketch.path(
    [
      [left, base],
      [sketch.width, base],
    ],
    "rule",
  );
  const peak = points.reduce((best, point) => (point.value > (best?.value ?? 0) ? point : best), null);
  if (peak === null) {
    sketch.label(
      points.length === 0 ? "no data yet" : "none",
      [[sketch.width - 3, base - 8, "end"]],
      "soft halo",
    );
    return;
  }
  const y = (value) => base - (value / peak.value) * CURVE;
  const parts = [];
  for (const [position, point] of points.entries()) {
    const before = points[position - 1]?.at ?? -Infinity;
    const isApart = point.at - before > GAP_MS;
    if (isApart) parts.push([]);
    parts
      .at(-1)
      .push([x(isApart ? point.at - point.span : before), y(point.value)], [x(point.at), y(point.value)]);
  }
  for (const part of parts) {
    sketch.path([[part[0][0], base], ...part, [part.at(-1)[0], base]], `area ${curve.kind}`);
    sketch.path(part, `curve ${curve.kind}`);
  }
  const middle = x(peak.at - peak.span / 2);
  const places = [
    [middle, top + 7, "middle"],
    [middle, top + 7],
    [sketch.width - 3, top + 7, "end"],
  ];
  sketch.label(`peak ${curve.words(peak)}`, places, "soft halo");
}

/** The times that the strip covers, and the distance of its ticks. */
export function rangeOf({ now, wall }, past) {
  const earliest = Math.min(past.events[0]?.at ?? now, past.reigns[0]?.from ?? now);
  if (!wall) {
    const span = roundStep(Math.max(now - earliest, 1000) * 1.05);
    const from = Math.floor((earliest / span) * 20) * (span / 20);
    return { from, to: from + span, tick: span / 5, name: "This run" };
  }
  const [span, tick] = SPANS.find(([span]) => span * 0.97 >= now - earliest) ?? SPANS.at(-1);
  const to = Math.ceil(now / (span / MOVES)) * (span / MOVES);
  const name = { 1: "Last minute", 60: "Last hour" }[span / MINUTE] ?? `Last ${span / MINUTE} min`;
  return { from: to - span, to, tick, name };
}

/** Draws the strip into an element. Returns its range, `x` of a time, and `at` of a place. */
export function drawHour(element, { scene, past, incidents, leaders, frame }, chosen) {
  const { width, left, isNarrow } = frame;
  const { from, to, tick, name } = rangeOf(scene, past);
  const x = (at) => left + (Math.min(Math.max(at - from, 0), to - from) * (width - left)) / (to - from);
  const curves = scene.wall ? CURVES : [];
  const top = isNarrow ? 30 : 12;
  const bottom = top + 22 + curves.length * ROW;
  const sketch = new Sketch(width, bottom + 20);
  sketch.label(name, [[0, isNarrow ? 8 : top + 9]], "name");
  sketch.rect(left, top, width, top + 18, "track");
  for (const { term, leader, from: start, until } of leaders.filter(({ until }) => until > from)) {
    const end = x(until === Infinity && scene.wall ? to : Math.min(until, scene.now));
    sketch.rect(x(start), top, end - 1, top + 18, `bar ${termClass(term)}`);
    sketch.within([`${leader} leads term ${term}`, leader], x(start), end, top + 9, "on");
  }
  for (const { began, isElection } of incidents.filter(({ began }) => began >= from)) {
    const at = Math.min(x(began), width - 4);
    sketch.path(
      [
        [at - 4, top - 9],
        [at + 4, top - 9],
        [at, top - 2],
      ],
      `fill ${isElection ? "request" : "refusal"}`,
    );
  }
  curves.forEach((curve, row) =>
    drawCurve(sketch, curve, pointsOf(scene.nodes, curve, from), { x, ...frame }, top + 22 + row * ROW),
  );
  for (let at = Math.ceil(from / tick) * tick; at <= to; at += tick) {
    const unit = scene.wall && tick < MINUTE ? "s" : "min";
    sketch.label(clock(at, { ...scene, now: at }, unit), [[x(at), bottom + 9, "middle"]]);
  }
  if (chosen !== null && chosen >= from)
    sketch.path(
      [
        [x(chosen), top - 2],
        [x(chosen), bottom],
      ],
      "cursor",
    );
  paint(element, sketch.tree());
  return { from, to, x, at: (place) => from + ((place - left) * (to - from)) / (width - left) };
}

/** A table of each node's figures around a moment; null if no node has any. */
export function figuresAt(nodes, at) {
  const samples = nodes.map(({ id, samples }) => [
    id,
    samples?.find((sample) => sample.at - sample.span <= at && at <= sample.at),
  ]);
  if (samples.every(([, sample]) => sample === undefined)) return null;
  const time = (mean, most) => (mean === null ? "–" : `${lasting(mean)}, at most ${lasting(most)}`);
  const figures = (sample) => [
    amount(rate(sample, sample.writes)),
    amount(rate(sample, sample.reads)),
    time(sample.commit, sample.commit_max),
    time(sample.sync, sample.sync_max),
    sample.lag === null ? "–" : amount(sample.lag),
  ];
  const names = ["Server", "Writes/s", "Reads/s", "Commit", "fsync", "Followers’ lag"];
  const row = ([id, sample]) => {
    const cells =
      sample === undefined
        ? [["td", { colspan: 5 }, "no data"]]
        : figures(sample).map((text) => ["td", {}, text]);
    return ["tr", {}, ["th", { scope: "row" }, id], ...cells];
  };
  const head = ["thead", {}, ["tr", {}, ...names.map((name) => ["th", { scope: "col" }, name])]];
  return [
    "table",
    { class: "listing" },
    ["caption", {}, "The 10 seconds around this moment"],
    head,
    ["tbody", {}, ...samples.map(row)],
  ];
}
