// The buttons with which the user breaks and repairs the chosen server, and acts as a client.

import { attribute, byId, fill, h, hidden, text } from "./dashboard/dom.js";

let chosen = "n1";

const isPlayable = ({ about }) => ["play", "tour"].includes(about.kind);
export const chosenServer = () => chosen;

export function connectControls(player, redraw) {
  const choose = (id) => {
    chosen = id ?? chosen;
    redraw();
  };
  byId("servers").addEventListener("change", ({ target }) => choose(target.value));
  // The ring is drawn anew in each frame, so a click would often miss its element.
  byId("ring").addEventListener("pointerdown", ({ target }) => choose(target.closest(".server")?.dataset.id));
  byId("controls").addEventListener("click", ({ target }) => {
    if (target.dataset.act && target.ariaDisabled !== "true") player.act(target.dataset.act);
  });
  byId("client").addEventListener("input", ({ target }) => {
    const advice = "Use only a to z, A to Z, digits, _ and -, without spaces.";
    target.setCustomValidity(target.validity.patternMismatch ? advice : "");
  });
  byId("client").addEventListener("submit", (event) => {
    event.preventDefault();
    const value = byId("value").value;
    player.act(`set:${chosen}:${byId("key").value}:${value}`);
    if (/^\d{1,9}$/.test(value)) byId("value").value = Number(value) + 1;
  });
  byId("get").addEventListener("click", () => {
    if (byId("key").reportValidity()) player.act(`get:${chosen}:${byId("key").value}`);
  });
  const start = (servers) => {
    location.hash = `seed=${1 + Math.floor(Math.random() * 99_999)}&servers=${servers}`;
  };
  byId("sizes").append(...[3, 4, 5, 7].map((size) => h("button", { type: "button", on: { click: () => start(size) } }, `${size} servers`)));
}

/** Changes the buttons in place, so that they keep the keyboard's focus. */
function showButtons(parent, choices) {
  while (parent.children.length > choices.length) parent.lastChild.remove();
  while (parent.children.length < choices.length) parent.append(h("button", { type: "button" }));
  choices.forEach(([label, act, isPossible = true], place) => {
    const button = parent.children[place];
    text(button, label);
    attribute(button, "data-act", act);
    attribute(button, "aria-disabled", String(!isPossible));
  });
}

export function showControls(take, servers) {
  hidden(byId("controls"), !isPlayable(take));
  if (!isPlayable(take)) return;
  const server = servers.find(({ id }) => id === chosen) ?? servers[0];
  const { id, machine } = server;
  chosen = id;
  text(byId("controls-note"), take.about.tour ? "An action leaves the tour, and continues from this moment." : "These simulated servers run the code of a real node. Choose one, and see what the others do without it.");
  fill(byId("servers"), servers.map((each) => each.id), (ids) => ids.map((value) =>
    h("label", {}, h("input", { type: "radio", name: "server", value }), h("span", {}, value))));
  byId("servers").querySelector(`[value="${id}"]`).checked = true;
  showButtons(byId("deeds"), [
    machine.up ? ["Kill", `kill:${id}`] : ["Restart", `start:${id}`],
    ["Cut the power", `unplug:${id}`, machine.up],
    ["Force a timeout", `timeout:${id}`, machine.up && !machine.paused && server.role !== "leader"],
    machine.paused ? ["Resume", `resume:${id}`] : ["Suspend", `pause:${id}`, machine.up],
    machine.full ? ["Free the disk", `free:${id}`] : ["Fill the disk", `fill:${id}`],
    ["Wipe the disk", `wipe:${id}`, !servers.some((each) => each.machine.recovering)],
  ]);
  const others = servers.filter((other) => other !== server);
  const isIsolated = others.every((other) => machine.cut.includes(other.position));
  showButtons(byId("network"), [
    isIsolated ? ["Reconnect", `reconnect:${id}`] : ["Partition", `isolate:${id}`],
    machine.slow ? ["Remove the delay", `undelay:${id}`] : ["Delay", `delay:${id}`],
    ["Heal all", "heal", servers.some((each) => each.machine.slow || each.machine.cut.length > 0)],
    ...others.map((other) => (machine.cut.includes(other.position)
      ? [`Restore ${id} → ${other.id}`, `mend:${id}:${other.id}`]
      : [`Cut ${id} → ${other.id}`, `cut:${id}:${other.id}`])),
  ]);
  text(byId("client-title"), `Client connected to ${id}`);
}
