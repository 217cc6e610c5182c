// Ties the parts of the page together: the stream brings models, and each part shows its own of them.

import { Api } from "./api.js";
import { Changes } from "./changes.js";
import { Contents } from "./contents.js";
import { age, attribute, byId, text } from "./dom.js";
import { Feed } from "./feed.js";
import { Happened, nodeOf } from "./happened.js";
import { History } from "./history.js";
import { Inspector } from "./inspector.js";
import { Leases } from "./leases.js";
import { Login } from "./login.js";
import { Manage } from "./manage.js";
import { Members } from "./members.js";
import { read, without } from "./model.js";
import { Navigation } from "./navigation.js";
import { showObjects } from "./objects.js";
import { Operations } from "./operations.js";
import { Permissions } from "./permissions.js";
import { Scenes } from "./picture/scene.js";
import { Queues } from "./queues.js";
import { Summary } from "./summary.js";

/** After this time, the page calls its data old. */
const OLD_MS = 1500;
/** How often ages are brought up to date while nothing comes. */
const TICK_MS = 500;
/** A tick that comes so late means that the page or the whole machine slept. */
const SLEPT_MS = 5000;

let model = null;
let heardAt = 0;
/** The time of the last event on the clock of its sender, with which the histories are aligned. */
let sentAt = 0;
let cut = true;
let followed = null;
/** The last cluster ID that was known. A restore or an emptied data directory changes it. */
let clusterId = null;
let tickedAt = Date.now();
/** When the page was last hidden, asleep or cut off: until then nothing was heard, which means nothing. */
let awakeSince = 0;

const feed = new Feed({
  onEvent(event) {
    const now = Date.now();
    if (heardAt !== 0 && now - heardAt > OLD_MS) awakeSince = now;
    heardAt = now;
    sentAt = event.now_us / 1000;
    cut = false;
    login.done();
    if (followed !== null && event.served_by !== followed) history.add("follower", `The dashboard switched to ${event.served_by}`);
    followed = event.served_by;
    const isFirst = model === null;
    model = read(event, heardAt, model);
    if (clusterId !== null && model.clusterId !== null && model.clusterId !== clusterId) forgetCluster();
    clusterId = model.clusterId ?? clusterId;
    permissions.load();
    if (isFirst) {
      openLocation();
      // The first keys are loaded in every view, so that the Keys view never opens empty.
      contents.show(model);
    }
    show();
  },
  onLost(id) {
    cut = true;
    // The node's end closed the stream: that is known here before any other node tells. But a sleep ends streams too.
    const now = Date.now();
    const isNews = now - heardAt < OLD_MS && now - awakeSince > OLD_MS;
    if (model !== null && id !== null && isNews) model = without(model, id, "its connection to this page was closed");
    show();
  },
  onWaiting() {
    cut = true;
    show();
  },
  onRefused(reason) {
    cut = true;
    login.ask(reason);
    show();
  },
});

const navigation = new Navigation(() => {
  if (model !== null) openLocation();
  show();
});
const login = new Login(() => feed.restart(), (logOut) => contents.beforeLogout(logOut));
const api = new Api(feed);
const changes = new Changes(api, () => contents.refresh());
const operations = new Operations(changes);
const contents = new Contents(api, changes, operations, navigation);
const leases = new Leases(api);
const queues = new Queues(api);
const scenes = new Scenes();
const happened = new Happened(navigation);
const history = new History();
const inspector = new Inspector(api);
const manage = new Manage();
const permissions = new Permissions(api, (allowed) => manage.restrict(allowed));
const members = new Members();
const summary = new Summary();

function forgetCluster() {
  history.forgetCluster();
  contents.forgetCluster();
  queues.forgetCluster();
}

/** Passes the URL's parameters to its view. */
function openLocation() {
  const { view, parameters } = navigation;
  if (view === "objects") inspector.open(parameters);
  if (view === "keys") contents.open(parameters);
  if (view === "leases") leases.open(parameters.get("after"));
  if (view === "queues") queues.open(parameters);
  const at = Number(parameters.get("at"));
  if (view === "history") happened.open(at > 0 ? Math.min(at, sentAt) : null);
}

function show() {
  const now = Date.now();
  const silent = now - heardAt;
  const old = cut && now - Math.max(heardAt, awakeSince) > OLD_MS;
  link(old, silent);
  manage.show(old ? null : model, feed.home);
  if (model === null) return;
  attribute(document.body, "data-old", String(old));
  members.show(model, now, cut);
  summary.show(model, old, feed.blocked(model.members));
  showObjects(model);
  inspector.show(model);
  const scene = scenes.of(model.members.map((member) => nodeOf(member, model.clusterId)), sentAt);
  happened.show(scene);
  history.show(model, scene);
  if (old) contents.lost();
  else if (!cut && navigation.view === "keys") contents.show(model);
  if (navigation.view === "leases" && document.body.dataset.login !== "true") leases.poll();
  if (navigation.view === "queues" && document.body.dataset.login !== "true") queues.poll();
}

/** Shows the source and the age of the data. */
function link(old, silent) {
  const element = byId("link");
  // The age has its own element, so that screen readers do not announce every second.
  text(byId("link-age"), old && model !== null ? `: last updated ${age(silent)} ago` : "");
  if (!cut) {
    attribute(element, "data-state", "live");
    text(byId("link-text"), followed === null ? "Live" : `Live, from ${followed}`);
  } else if (model === null) {
    attribute(element, "data-state", "connecting");
    text(byId("link-text"), "Connecting");
  } else if (!old) {
    attribute(element, "data-state", "connecting");
    text(byId("link-text"), "Reconnecting");
  } else {
    attribute(element, "data-state", "old");
    const nodes = feed.blocked(model.members).length > 0 ? "Disconnected" : "No node is responding";
    text(byId("link-text"), followed === null ? "The dashboard's server is not responding" : nodes);
  }
}

function tick() {
  const now = Date.now();
  if (document.hidden || now - tickedAt > SLEPT_MS) awakeSince = now;
  tickedAt = now;
  if (cut) show();
}

feed.start();
setInterval(tick, TICK_MS);
document.addEventListener("visibilitychange", tick);
