// Connects the parts of the playground: the address names a run, the player keeps the time, and the others show it.

import "./dashboard/once.js";
import "./dashboard/theme.js";
import { chosenServer, connectControls, showControls } from "./controls.js";
import { attribute, byId, hidden, text } from "./dashboard/dom.js";
import { nextStep, seconds, serversAt, stepBefore } from "./film.js";
import { connectGuide, showGuide } from "./guide.js";
import { connectInspector, showInspector } from "./inspector.js";
import { showLines, showLogs, showRequests } from "./lists.js";
import { showOverview } from "./overview.js";
import { Player } from "./player.js";
import { showRing } from "./ring.js";
import { showStateTable } from "./state_table.js";

const player = new Player(draw);
/** How far the slider of a calm run goes. It grows with the run. */
let horizon = 0;
/** The film whose link the address has. */
let addressed = null;
let addressTimer = 0;

function draw() {
  const { take, now } = player;
  attribute(byId("main"), "aria-busy", String(player.loading > 0));
  hidden(byId("problem"), player.problem === null);
  text(byId("problem"), player.problem ?? "");
  clearTimeout(addressTimer);
  if (player.loading > 0) return;
  hidden(byId("layout"), take === null);
  if (take === null) return;
  const servers = serversAt(take, now);
  showGuide(player);
  showControls(take, servers);
  showTransport();
  showRing(take, servers, now, take.about.kind === "play" ? chosenServer() : null);
  showLogs(servers, now);
  showInspector(take, now);
  showStateTable(servers);
  showRequests(take, now);
  const said = showLines(take, now);
  text(byId("said"), player.isPlaying || (take.about.tour && !isStepping()) ? "" : said.join(" "));
  showOverview(take, servers, now);
  // Browsers limit how often a page may change its address.
  if (take !== addressed) showAddress();
  else if (!player.isPlaying) addressTimer = setTimeout(showAddress, 200);
}

const isStepping = () => [byId("step"), byId("back")].includes(document.activeElement);

function showAddress() {
  addressed = player.take;
  history.replaceState(null, "", `#${player.link}`);
}

function showTransport() {
  const { take: { about, film }, now } = player;
  const slider = byId("time");
  const begin = about.saved ? film.from : about.begin;
  horizon = Math.max(horizon, now + 1_000_000);
  text(byId("play"), player.isPlaying ? "Pause" : "Play");
  for (const id of ["play", "step"]) attribute(byId(id), "aria-disabled", String(now >= about.end));
  attribute(byId("back"), "aria-disabled", String(now <= begin));
  slider.min = begin;
  slider.max = about.kind === "play" ? Math.min(about.end, horizon) : about.end;
  slider.value = now;
  attribute(slider, "aria-valuetext", seconds(now));
  text(byId("clock"), seconds(now));
}

async function openAddress() {
  let link = location.hash.slice(1);
  try {
    link = decodeURIComponent(link);
  } catch { /* The playground says what is wrong with the link. */ }
  horizon = 0;
  await player.open(link || "tour=election");
  const isFresh = player.take?.about.kind === "play" && !link.includes("at=");
  if (isFresh && !matchMedia("(prefers-reduced-motion: reduce)").matches) player.play();
}

async function copyLink() {
  showAddress();
  const isCopied = await navigator.clipboard?.writeText(location.href).then(() => true, () => false);
  text(byId("copy"), isCopied ? "Copied" : "Copy the address above");
  setTimeout(() => text(byId("copy"), "Copy link"), 2500);
}

byId("play").addEventListener("click", () => (player.isPlaying ? player.pause() : player.play()));
byId("step").addEventListener("click", () => player.jumpTo(nextStep(player.take, player.now)));
byId("back").addEventListener("click", () => player.jumpTo(stepBefore(player.take, player.now)));
byId("time").addEventListener("input", ({ target }) => player.jumpTo(Number(target.value)));
byId("speed").addEventListener("change", ({ target }) => { player.speed = target.value; });
byId("copy").addEventListener("click", () => player.take && copyLink());
byId("open").addEventListener("click", () => byId("file").click());
byId("file").addEventListener("change", ({ target }) => {
  player.file = target.files[0];
  target.value = "";
  player.open("file");
});
addEventListener("hashchange", openAddress);
connectGuide(player);
connectInspector(player);
connectControls(player, draw);
openAddress();
