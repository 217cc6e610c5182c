// Draws the few milliseconds of one vote: each request, each answer, and the waits for the disks.
//
// Time runs to the right, on a phone downwards. Messages follow each other within microseconds while a disk
// takes milliseconds, so the axis keeps the order and stretches the short waits.

import { roundsIn, SLACK } from "./past.js";
import { fitted, paint, Sketch, termClass } from "./sketch.js";
import { lasting, offset } from "./words.js";

/** The share of the axis that is to scale. */
const TO_SCALE = 0.35;
/** A message that has not arrived after so many milliseconds is drawn as lost. */
const LOST_MS = 500;
/** An answer that comes so much after the result is no part of the vote. */
const LATE_MS = 50;

const WORDS = {
  pre_vote: "PreVote",
  vote: "RequestVote",
  yes: "yes",
  no: "no",
  timeout_now: "TimeoutNow",
};
const TONES = { yes: "grant", no: "refusal" };

/** The vote to magnify at a time of an incident, with its rivals and its messages; null before the first. */
export function ballotOf(past, incident, upTo) {
  const begun = incident.attempts.filter(({ at }) => at <= upTo);
  const attempt = begun.findLast(({ vote }) => vote !== null) ?? begun[0];
  if (attempt === undefined) return null;
  const rivals =
    attempt.vote === null
      ? [attempt]
      : incident.attempts.filter(({ term, vote }) => term === attempt.term && vote !== null);
  const won = attempt.vote !== null && incident.won?.term === attempt.term ? incident.won : null;
  const order = past.messages.filter(
    ({ kind, to, term }) => kind === "timeout_now" && to === attempt.node && term === attempt.term - 1,
  );
  const all = [
    ...(attempt.trigger === "transfer" ? order.slice(-1) : []),
    ...roundsIn(rivals).flatMap((round) => [...round.requests, ...round.answers]),
  ];
  const from = Math.min(...rivals.map(({ at }) => at), ...all.map(({ at }) => at));
  const limit = won === null ? from + LOST_MS : won.from + Math.min(LATE_MS, won.from - from);
  const messages = all.filter(({ at }) => at <= limit);
  const times = [
    won?.from,
    ...roundsIn(rivals).map(({ at }) => at),
    ...messages.flatMap(({ sent, arrives }) => [sent, arrives]),
  ];
  const known = times.filter((at) => typeof at === "number" && at <= limit);
  const to = Math.max(...known);
  const isSaved = ({ kind, voted_for, term, since, at }) =>
    kind === "saved" && voted_for !== null && term === attempt.term && since >= from - SLACK && at <= to;
  const saves = past.events.filter(isSaved);
  const moments = [...new Set([...known, ...saves.flatMap(({ since, at }) => [since, at])])].sort(
    (one, other) => one - other,
  );
  return {
    term: attempt.term,
    isPre: attempt.vote === null,
    rivals,
    won,
    messages,
    saves,
    moments,
    from,
    to,
  };
}

function titleOf({ term, isPre, rivals, won, from }) {
  if (won !== null) return `The vote took ${lasting(won.from - from)}`;
  if (isPre) return `${rivals[0].node} asks for pre-votes`;
  return rivals.length > 1 ? `The split vote of term ${term}` : `The vote of term ${term}`;
}

/** The place of a time on the axis, from 0 to 1. */
function shareOf({ moments, from, to }, at) {
  const rank = moments.filter((moment) => moment < at).length / Math.max(moments.length - 1, 1);
  return (1 - TO_SCALE) * Math.min(rank, 1) + (TO_SCALE * (Math.min(at, to) - from)) / (to - from || 1);
}

/**
 * The drawing, with `point(time, node, along, across)`: the place of a time on a node's line, moved by some
 * pixels.
 */
function sheetOf(ballot, nodes, { width, left, isNarrow }) {
  const lane = (id) => nodes.findIndex((node) => node.id === id);
  if (!isNarrow) {
    const pitch = nodes.length > 5 ? 44 : nodes.length > 3 ? 50 : 66;
    const sketch = new Sketch(width, 34 + (nodes.length - 1) * pitch + 44);
    const point = (at, id, along = 0, across = 0) => [
      left + 78 + shareOf(ballot, at) * (width - left - 140) + along,
      34 + lane(id) * pitch + across,
    ];
    for (const { id } of nodes) {
      const y = point(ballot.from, id)[1];
      sketch.label(fitted(id, left - 10), [[0, y]], "name");
      sketch.path(
        [
          [left, y],
          [width, y],
        ],
        "rule",
      );
    }
    return { sketch, point, tick: (at) => [point(at, nodes[0].id)[0], sketch.height - 7, "middle"] };
  }
  const length = Math.min(Math.max(ballot.moments.length * 20, 120), 440);
  const pitch = (width - 62) / nodes.length;
  const sketch = new Sketch(width, length + 92);
  const point = (at, id, along = 0, across = 0) => [
    62 + (lane(id) + 0.5) * pitch + across,
    48 + shareOf(ballot, at) * length + along,
  ];
  for (const [position, { id }] of nodes.entries()) {
    const x = point(ballot.from, id)[0];
    const isCrowded = nodes.length > 4;
    sketch.label(
      fitted(id, Math.min(pitch * (isCrowded ? 1.7 : 1) - 6, 2 * (width - x) - 8)),
      [[x, isCrowded ? 7 + (position % 2) * 14 : 14, "middle"]],
      "name",
    );
    sketch.path(
      [
        [x, 30],
        [x, sketch.height],
      ],
      "rule",
    );
  }
  return { sketch, point, tick: (at) => [0, point(at, nodes[0].id)[1]] };
}

/** Whether a message is known not to have arrived: its receiver was dead, or would have noted it. */
function isLostIn({ nodes, now }, { node, cause }, { to, at, arrives }) {
  if (to === node && ["died", "lost_disk", "went_back"].includes(cause)) return true;
  const { events, state } = nodes.find(({ id }) => id === to) ?? {};
  const since = (events?.findLast(({ kind }) => kind === "started") ?? events?.[0])?.at;
  return arrives === null && now - at > LOST_MS && since < at && !["silent", "down"].includes(state);
}

function drawMessage({ sketch, point }, message, { to: last, upTo, isLost }) {
  const { kind, from, to, at, arrives } = message;
  const tone = TONES[kind] ?? "request";
  const start = point(at, from);
  const end = point(arrives ?? at, to);
  if (arrives !== null && arrives <= Math.min(last, upTo)) return sketch.arrow(start, end, tone);
  // Nothing shows its arrival: it ends a little before the receiver's line.
  const aim = point(at, to, 14);
  const share = 1 - 20 / Math.hypot(aim[0] - start[0], aim[1] - start[1]);
  const reached = start.map((value, axis) => value + (aim[axis] - value) * share);
  sketch.path([start, reached], `stroke dotted ${tone}`);
  return isLost(message) ? sketch.cross(reached, "refusal") : undefined;
}

function labelMessages({ sketch, point }, messages, isNarrow) {
  const said = new Set();
  for (const { kind, from, to, at } of messages) {
    const isRequest = !(kind in TONES);
    if (isRequest && said.has(`${kind} ${from}`)) continue;
    const axis = isNarrow ? 0 : 1;
    const side = Math.sign(point(at, to)[axis] - point(at, from)[axis]);
    const anchors = side > 0 ? ["start", "end"] : ["end", "start"];
    const places = isNarrow
      ? [
          [...point(at, from, -7, -side * 8), anchors[1]],
          [...point(at, from, -9, side * 8), anchors[0]],
        ]
      : isRequest
        ? [...(kind === "vote" ? [] : [[-8, 14]]), [16, -13], [22, 14], [-8, 28], [16, -28]].map(
            ([along, across]) => {
              return [...point(at, from, along, across), along < 0 ? "end" : "start"];
            },
          )
        : [
            [...point(at, from, 0, -side * 12), "middle"],
            [...point(at, from, 10, side * 13), "start"],
          ];
    if (sketch.label(WORDS[kind], places, `${{ yes: "good", no: "bad" }[kind] ?? "plain"} halo`))
      said.add(`${kind} ${from}`);
  }
}

function drawBars({ sketch, point }, { saves, won, to }, upTo) {
  for (const { node, since, at } of saves.filter(({ since }) => since <= upTo)) {
    sketch.rect(...point(since, node, 0, -3), ...point(Math.min(at, upTo), node, 0, 3), "bar saving");
  }
  if (won === null || won.from > upTo) return;
  sketch.rect(
    ...point(won.from, won.leader, 0, -9),
    ...point(to, won.leader, 44, 9),
    `bar ${termClass(won.term)}`,
  );
}

/** Draws a ballot up to a time, with the numbers of the steps in it. */
export function drawBallot(element, { scene, nodes }, frame, ballot, { incident, steps, upTo }) {
  const sheet = sheetOf(ballot, nodes, frame);
  const { sketch, point, tick } = sheet;
  const isDrawn = (id) => nodes.some((node) => node.id === id);
  const messages = ballot.messages.filter(({ from, to, at }) => at <= upTo && isDrawn(from) && isDrawn(to));
  const isLost = (message) => isLostIn(scene, incident, message);
  drawBars(sheet, ballot, upTo);
  for (const message of messages) drawMessage(sheet, message, { to: ballot.to, upTo, isLost });
  const { won, saves, from } = ballot;
  const hasWon = won !== null && won.from <= upTo;
  if (hasWon && !frame.isNarrow) sketch.label("leads", [point(won.from, won.leader, 7)], "on");
  if (hasWon && frame.isNarrow)
    sketch.label(
      "leads",
      [13, -13].map((side) => [...point(won.from, won.leader, 26, side), side > 0 ? "start" : "end"]),
      "plain halo",
    );
  for (const id of frame.isNarrow ? [] : new Set(ballot.rivals.map(({ node }) => node))) {
    const own = [...steps.entries()].filter(
      ([, { at, node }]) => node === id && at >= from && at <= ballot.to,
    );
    const badge = ([position, { at }]) => [position + 1, point(at, id, at === won?.from ? 10 : -10)[0]];
    sketch.badges(own.map(badge), point(from, id)[1] - 21);
  }
  for (const { node, since, at } of saves.filter(({ at }) => at <= upTo)) {
    const middle = (side) =>
      point(since, node, 0, side).map((value, axis) => (value + point(at, node, 0, side)[axis]) / 2);
    const anchor = (side) => (frame.isNarrow ? (side > 0 ? "start" : "end") : "middle");
    const places = [-12, 13].map((side) => [...middle(side), anchor(side)]);
    ["persists its vote", "fsync"].some((text) => sketch.label(text, places, "soft halo"));
  }
  labelMessages(sheet, messages, frame.isNarrow);
  const marked = [from, won?.from, ...ballot.rivals.map(({ vote }) => vote?.at), ballot.to].filter(
    (at) => at <= upTo,
  );
  for (const at of marked) sketch.label(offset(at - incident.began, true), [tick(at)]);
  paint(element, ["h3", {}, titleOf(ballot), ["span", {}, " not to scale"]], sketch.tree());
}
