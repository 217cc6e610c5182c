// Draws the servers in a circle, with their timers, their cuts, and the messages between them.

import { attribute, byId } from "./dashboard/dom.js";
import { termClass } from "./dashboard/picture/sketch.js";
import { endOf, isRoutine, messagesAt } from "./film.js";
import { idOf, selectedMessageId } from "./inspector.js";

const ring = byId("ring");
const ROLES = { pre_candidate: "pre-candidate", unknown: "not recorded" };
/** A full ring stands for this time, unless the timer is longer. */
const FULL_TIMER = 300_000;

const roleOf = (server) => ROLES[server.role] ?? server.role;

function s(tag, attributes, ...children) {
  const element = document.createElementNS(ring.namespaceURI, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.filter((child) => child !== null));
  return element;
}

/** What else there is to say of a server, the most urgent first. */
function remarksOf({ machine, state, role, id }) {
  if (machine === undefined) return [];
  const remarks = [
    machine.empty && "disk lost",
    machine.paused && "paused",
    machine.full && "disk full",
    machine.slow && "slow network",
    machine.up && state?.may_vote === false && "may not vote",
    machine.up && role === "follower" && state?.voted_for && state.voted_for !== id && `voted for ${state.voted_for}`,
  ];
  return remarks.filter(Boolean);
}

function placeOf(place, count) {
  const angle = (2 * Math.PI * place) / count;
  return { x: 180 + 128 * Math.sin(angle), y: (count % 2 ? 186 : 175) - 110 * Math.cos(angle) };
}

/** The point at a share of the way between two servers, a little to the right of their line. */
function along(from, to, share, radius, aside) {
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const x = (to.x - from.x) / length;
  const y = (to.y - from.y) / length;
  const way = radius + share * (length - 2 * radius);
  return { x: from.x + x * way - y * aside, y: from.y + y * way + x * aside };
}

const line = (name, from, to) => s("line", { class: name, x1: from.x, y1: from.y, x2: to.x, y2: to.y });
const cross = ({ x, y }) => s("path", { class: "cross", d: `M${x - 4} ${y - 4}l8 8m0 -8l-8 8` });

function drawServer(server, { x, y }, radius, now, isChosen) {
  const { id, role, state, timer, machine } = server;
  const left = machine?.up && timer ? Math.max(0, timer.deadline - now) / Math.max(FULL_TIMER, timer.deadline - timer.set) : 0;
  const captions = [roleOf(server), ...remarksOf(server).slice(0, 1)];
  const top = y < 160 ? -radius - 13 * captions.length : radius + 20;
  const group = { class: `server ${termClass(state?.term ?? 0)}`, transform: `translate(${x} ${y})`, "data-role": role, "data-id": id, "data-chosen": isChosen };
  return s("g", { ...group, "data-new": !state?.term },
    s("circle", { class: "body", r: radius }),
    s("circle", { class: "timer", r: radius + 4.5, pathLength: 1, "stroke-dasharray": `${left} 1`, transform: "rotate(-90)" }),
    s("text", { class: id.length > 3 ? "id long" : "id", y: state ? -1 : 5 }, id.length > 8 ? `…${id.slice(-7)}` : id),
    state ? s("text", { class: "term", y: 13 }, `term ${state.term}`) : null,
    ...captions.map((caption, row) => s("text", { class: row ? "remark" : "role", y: top + 13 * row }, caption)));
}

/** The texts for a message, the longest first. */
const labelsOf = ({ kind, label }) => (kind === "append" ? [`AppendEntries ${label}`, "AppendEntries", label] : [label]);

/** `taken` has the boxes of the labels so far. A message whose label would cover one of them is drawn as a dot. */
function drawMessage(message, from, to, radius, now, { id, taken }) {
  const shareAt = (at) => (at - message.at) / (endOf(message) - message.at);
  const lostAt = message.dropped === undefined ? 0.5 : shareAt(message.dropped);
  const isGone = message.lost && shareAt(now) >= lostAt;
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  // A label keeps clear of both servers, as far as the way has room.
  const pointFor = (width) => {
    const overhang = width === 0 ? 0 : 9 + ((width / 2 - 9) * Math.abs(to.x - from.x)) / length;
    return along(from, to, isGone ? lostAt : shareAt(now), Math.min(radius + 6 + overhang, length / 2 - 6), 7);
  };
  const boxes = (isRoutine(message) ? [] : labelsOf(message)).map((label) => {
    const width = 12 + 6.1 * label.length;
    return { label, width, height: 18, ...pointFor(width) };
  });
  const covers = (one) => (other) => 2 * Math.abs(one.x - other.x) < one.width + other.width && 2 * Math.abs(one.y - other.y) < one.height + other.height;
  const box = boxes.find((each) => !taken.some(covers(each)));
  const { x, y } = box ?? pointFor(0);
  const group = {
    class: "message", "data-message": id, "data-kind": message.kind, "data-lost": isGone, "data-selected": id === selectedMessageId(), transform: `translate(${x} ${y})`,
  };
  const target = s("circle", { class: "target", r: 12 });
  if (box === undefined) return s("g", group, target, isGone ? cross({ x: 0, y: 0 }) : s("circle", { r: isRoutine(message) ? 4 : 6 }));
  taken.push(box);
  return s("g", group, target, s("rect", { x: -box.width / 2, y: -9, width: box.width, height: 18, rx: 9 }), s("text", { y: 4 }, box.label));
}

function describe(servers) {
  const sentence = (server) => {
    const cut = servers.filter((other) => server.machine?.cut.includes(other.position)).map((other) => other.id);
    const facts = [roleOf(server), server.state && `term ${server.state.term}`, ...remarksOf(server), cut.length && `cannot reach ${cut.join(", ")}`];
    return `${server.id}: ${facts.filter(Boolean).join(", ")}.`;
  };
  return servers.map(sentence).join(" ");
}

export function showRing(take, servers, now, chosen) {
  const radius = servers.length > 7 ? 21 : 26;
  const places = new Map(servers.map((server, place) => [server.position, placeOf(place, servers.length)]));
  const wires = [];
  const cuts = [];
  for (const { position, machine } of servers) {
    const from = places.get(position);
    for (const [other, to] of places) {
      if (other > position) wires.push(line("wire", from, to));
      if (!machine?.cut.includes(other)) continue;
      const middle = along(from, to, 0.5, radius, 0);
      cuts.push(line("cut", from, middle), cross(middle));
    }
  }
  const messages = messagesAt(take, now).filter(({ from, to }) => places.has(from) && places.has(to)).slice(-60);
  const taken = Array.from(places.values(), (place) => ({ ...place, width: 1.6 * radius, height: 1.6 * radius }));
  ring.replaceChildren(...wires, ...cuts,
    ...messages.map((message) => drawMessage(message, places.get(message.from), places.get(message.to), radius, now, { id: idOf(take, message), taken })),
    ...servers.map((server) => drawServer(server, places.get(server.position), radius, now, server.id === chosen)));
  attribute(ring, "aria-label", describe(servers));
}
