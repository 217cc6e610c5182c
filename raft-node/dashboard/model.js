// Interprets an event of the stream: finds the leader and the working members, and sums up the cluster.

import { counted, majorityOf } from "./picture/words.js";

/** The state on a member's card: its role while it answers, otherwise its problem. */
function stateOf(member) {
  if (member.reach !== "up") return member.reach;
  if (member.status === null) return "unknown";
  return member.status.failed ? "failed" : member.status.state;
}

export const STATES = {
  leader: "Leader",
  follower: "Follower",
  candidate: "Candidate",
  pre_candidate: "Pre-candidate",
  learner: "Learner",
  down: "Down",
  silent: "Not responding",
  refused: "Access denied",
  failed: "Failed",
  unknown: "Unknown",
  outside: "Not a member",
};

/** The problems of members, the worst first, in the singular and the plural. */
export const AILMENTS = {
  down: ["is down", "are down"],
  silent: ["is not responding", "are not responding"],
  refused: ["rejects the dashboard's access token", "reject the dashboard's access token"],
  failed: ["has failed", "have failed"],
  data_gone: ["has lost its data directory", "have lost their data directories"],
  // Before the next one: a full disk does not answer any more once nothing fits.
  disk_full: ["cannot extend its log", "cannot extend their logs"],
  machine_hung: ["has a hung state machine", "have hung state machines"],
  disk_hung: ["has a hung disk", "have hung disks"],
  unreachable_by_peers: ["cannot be reached by its peers", "cannot be reached by their peers"],
  wiped: ["has lost its data", "have lost their data"],
  went_back: ["has a rolled-back disk", "have rolled-back disks"],
  not_admitted: ["has a new data directory and may not vote yet", "have new data directories and may not vote yet"],
  cut_off: ["is disconnected from the leader", "are disconnected from the leader"],
  snapshot_failed: ["cannot write snapshots", "cannot write snapshots"],
  duplicate: ["has a duplicate process", "have duplicate processes"],
};
/** With these a member follows and votes all the same. */
const BEARABLE = ["data_gone", "disk_full", "machine_hung", "snapshot_failed", "duplicate"];
export const OUT_OF_REACH = ["down", "silent", "refused", "failed"];

/** Members need time to learn of a new leader. A member that takes longer than this is cut off. */
const ASTRAY_MS = 1000;
/** With the usual election timeouts, an election takes less than this. */
const ELECTION_MS = 3000;

/** Whether two reports are about the same member. An address alone may have passed to another name. */
export const isSameMember = (one, other) =>
  one.address === other.address && (one.node_id === null || other.node_id === null || one.node_id === other.node_id);

/** Reads an event that came at `now`. What the sender never heard, the page may know from another one. */
export function read(event, now, before) {
  const members = event.members.map((member) => {
    const known = before?.members.find((other) => isSameMember(other, member));
    const status = member.status ?? known?.status ?? null;
    const heardAt = member.status !== null ? now - (member.age_ms ?? 0) : (known?.heardAt ?? now);
    const state = stateOf(member);
    const id = member.node_id ?? known?.id ?? member.address;
    return { ...member, id, status, heardAt, state: state in STATES ? state : "unknown", astraySince: known?.astraySince ?? null };
  });
  return complete({ servedBy: event.served_by, quorum: event.verdict, members, now, isFirst: before === null, leaderlessSince: before?.leaderlessSince ?? null });
}

/** The same, with one member known to be gone. */
export function without(model, id, error) {
  const members = model.members.map((member) => {
    return member.id === id ? { ...member, reach: "down", state: "down", error, why: null } : member;
  });
  return complete({ ...model, members, isFirst: false });
}

/** Whether a member follows the leader, as both of them say. */
function follows(member, leader) {
  if (member.address === leader.address) return true;
  const peer = leader.status.peers[member.id];
  return (peer === undefined || peer.reachable) && member.status.leader_id === leader.id;
}

/** The objects beside the store. */
export function objectsOf(status) {
  return status?.objects ?? [];
}

/** All that is wrong with a member: keys of AILMENTS, in their order. */
function ailmentsOf(member, now) {
  if (OUT_OF_REACH.includes(member.state)) return [member.state];
  const own = (member.why?.reasons ?? []).filter(({ node_id }) => node_id === member.id).map(({ code }) => code);
  const isCutOff = member.astraySince !== null && now - member.astraySince >= ASTRAY_MS;
  return Object.keys(AILMENTS).filter((code) => own.includes(code) || (code === "cut_off" && isCutOff));
}

const isUp = (member) => member.reach === "up" && member.status !== null && member.state !== "failed";
const takesPart = (member) => isUp(member) && member.ailments.every((ailment) => BEARABLE.includes(ailment));
const latest = (members) => members.reduce((best, member) => (best === null || member.status.term > best.status.term ? member : best), null);

/** Of several reports with one name, the one from the address in the configuration. */
function preferred(namesakes, configuration) {
  const isListed = (member) => configuration.some(({ node_id, address }) => node_id === member.id && address === member.address);
  return namesakes.find(isListed) ?? namesakes[0];
}

function complete({ servedBy, quorum, members: seen, now, isFirst, leaderlessSince }) {
  const up = seen.filter(isUp);
  const leader = latest(up.filter((member) => member.state === "leader" && (quorum === undefined || member.id === quorum.leader_id)));
  const reference = leader ?? latest(up);
  const known = (reference ?? seen.find((member) => member.status !== null))?.status.members ?? [];
  const areRolesKnown = known.length > 0;
  const members = seen
    .map((member) => {
      const listed = known.find(({ node_id, address }) => (member.node_id === null ? address === member.address : node_id === member.node_id));
      const role = areRolesKnown ? (listed?.role ?? "none") : null;
      const isAstray = leader !== null && role !== "none" && isUp(member) && !follows(member, leader);
      // In the first event, the member may have been cut off for a long time.
      const astraySince = isAstray ? (member.astraySince ?? (isFirst ? now - ASTRAY_MS : now)) : null;
      const complete = { ...member, id: member.node_id ?? listed?.node_id ?? member.id, role, astraySince };
      const ailments = ailmentsOf(complete, now);
      return { ...complete, ailments, ailment: ailments[0] ?? null };
    })
    // Hide former members that do not answer.
    .filter((member) => member.role !== "none" || member.reach === "up")
    // Two endpoints may lead to one node.
    .filter((member, _, all) => member === preferred(all.filter(({ id }) => id === member.id), known));
  const belong = members.filter((member) => member.role !== "none");
  const voters = areRolesKnown ? quorum?.voters.length || known.filter(({ role }) => role === "voter").length : members.length;
  const model = {
    servedBy,
    isServerOutside: servedBy !== null && areRolesKnown && known.every(({ node_id }) => node_id !== servedBy),
    now,
    leaderlessSince: leader === null ? (leaderlessSince ?? now) : null,
    members,
    areRolesKnown,
    healthy: belong.filter((member) => isUp(member) && member.ailment === null).length,
    total: areRolesKnown ? known.length : members.length,
    voters,
    tolerance: quorum?.failure_tolerance,
    doubtful: belong.filter(({ id, state }) => OUT_OF_REACH.includes(state) && quorum?.available.includes(id)),
    votersUp: quorum?.available.length ?? belong.filter((member) => takesPart(member) && (member.role ?? "voter") === "voter").length,
    majority: majorityOf(voters),
    leader: leader === null ? null : members.find((member) => member.id === leader.id),
    term: up.length === 0 ? null : Math.max(...up.map((member) => member.status.term)),
    commit: up.length === 0 ? null : Math.max(...up.map((member) => member.status.commit_index)),
    objects: objectsOf(reference?.status),
    keys: reference?.status.keys ?? null,
    quota: reference?.quota ?? null,
    // A member that is down may have been in an earlier cluster.
    clusterId: [reference, ...up, ...members].map((member) => member?.status?.cluster_id).find((id) => id) ?? null,
  };
  const told = { ...model, answers: answersOf(model) };
  const verdict = judge(told);
  const outside = model.isServerOutside ? ` ${servedBy}, which serves this page, is not a member.` : "";
  return { ...told, ...verdict, note: verdict.note + outside };
}

/** The members' explanations, without the reasons that an earlier member gave. */
function answersOf({ members, leader }) {
  const asked = members.filter((member) => member.role !== "none" && member.reach === "up" && member.why !== null);
  const ofLeader = leader?.why?.reasons ?? [];
  const isSaid = ({ code, node_id }, by) => {
    const about = members.find((member) => member.id === node_id);
    const isSame = (other) => other.code === code && other.node_id === node_id;
    // A reason that names no member appears once.
    const first = node_id === null ? asked.find(({ why }) => why.reasons.some(isSame)) : undefined;
    return OUT_OF_REACH.includes(about?.ailment) || ofLeader.some(isSame) || (first !== undefined && first.id !== by);
  };
  return asked
    .map(({ id, why }) => {
      // Without a leader every word counts.
      const isWhole = leader === null || id === leader.id;
      const reasons = why.reasons.filter((reason) => isWhole || reason.node_id === id || !isSaid(reason, id));
      return { id, reasons, summary: why.ok || reasons.length > 0 || !isWhole ? null : why.summary };
    })
    .filter(({ reasons, summary }) => reasons.length > 0 || summary !== null);
}

function names(members) {
  const all = members.map((member) => member.id);
  return all.length < 3 ? all.join(" and ") : `${all.slice(0, -1).join(", ")} and ${all.at(-1)}`;
}

/** One sentence for each problem, with the members that have it. */
function ailing(members) {
  return Object.entries(AILMENTS)
    .map(([ailment, [one, several]]) => [members.filter((member) => member.ailment === ailment), one, several])
    .filter(([some]) => some.length > 0)
    .map(([some, one, several]) => `${names(some)} ${some.length === 1 ? one : several}.`)
    .join(" ");
}

/** How the cluster does. A majority is one of those that vote. */
function judge(model) {
  const { healthy, total, voters, votersUp, majority, leader, members, answers, now, leaderlessSince } = model;
  if (members.every((member) => member.reach === "unknown")) {
    return { level: "unknown", sentence: "Loading", note: "" };
  }
  const belong = members.filter((member) => member.role !== "none");
  const wrong = ailing(belong);
  if (belong.every((member) => OUT_OF_REACH.includes(member.ailment))) {
    if (belong.some((member) => member.ailment === "refused")) {
      const note = `${wrong} Restart the dashboard with a valid token.`;
      return { level: "lost", sentence: "Cluster status unknown", note };
    }
    return { level: "down", sentence: "No member is responding", note: `${wrong} Reads and writes are unavailable.` };
  }
  const are = belong.some((member) => member.ailment !== null && isUp(member)) ? "healthy" : "up";
  if (leader?.ailments.includes("data_gone")) {
    return { level: "down", sentence: `Writes are unavailable: the leader, ${leader.id}, has lost its data directory`, note: `${wrong} Make a backup before you stop a node.` };
  }
  if (votersUp < majority) {
    const note = `${wrong} Available voters: ${votersUp} of ${voters}; the quorum is ${majority}. Writes and linearizable reads fail, and only stale reads work.`;
    return { level: "down", sentence: "There is no quorum", note };
  }
  if (leader === null) {
    const followed = latest(belong.filter((member) => takesPart(member) && member.status.leader_id !== null))?.status.leader_id;
    // Whom the others follow may be out of this page's reach alone.
    if (followed && now - leaderlessSince > ELECTION_MS) {
      return { level: "degraded", sentence: `${followed} leads, but cannot be reached from here`, note: wrong };
    }
    // The others notice at once that a process has ended, but not that it is paused.
    const isWaiting = belong.some(({ id, reach }) => id === followed && reach === "silent");
    const sentence = isWaiting
      ? "The leader is not responding: the others wait for their election timeout"
      : "No leader yet: an election is in progress";
    return { level: "electing", sentence, note: wrong };
  }
  if (leader.ailments.includes("disk_full")) {
    return { level: "down", sentence: `Writes are unavailable: the leader, ${leader.id}, cannot extend its log`, note: `${wrong} Reads still work.` };
  }
  const spare = model.tolerance ?? votersUp - majority;
  const vote = voters === total ? "" : `${voters} of ${total} members vote. `;
  if (healthy < total) {
    // The leader notices a silent member only after an election timeout, and may reach one that this page does not.
    const bears = model.doubtful.length > 0 ? `The leader still counts ${names(model.doubtful)} as available.`
      : spare === 0 ? "One more failure would stop all writes." : `The cluster tolerates ${counted(spare, "more failure")}.`;
    return { level: "degraded", sentence: `${leader.id} leads, ${healthy} of ${total} members are ${are}`, note: `${wrong} ${bears}` };
  }
  const isWell = answers.length === 0;
  const level = isWell ? "ok" : "degraded";
  const all = total === 1 ? `${leader.id} is up, as a single node` : `All ${total} members are up, ${leader.id} leads`;
  const sentence = isWell ? all : `${leader.id} leads, but there are problems`;
  const bears = `${vote}Quorum ${majority} of ${voters}; tolerates ${spare === 0 ? "no failures" : counted(spare, "failure")}.`;
  return { level, sentence, note: bears };
}

/** How many members a leader leads: those that it reaches, without those that do not answer. */
export function followersOf(model, leader) {
  const isGone = (id) => model.members.some((member) => member.id === id && OUT_OF_REACH.includes(member.state));
  return Object.entries(leader.status.peers).filter(([id, peer]) => peer.reachable && !isGone(id)).length;
}

/** How a member follows, as the leader sees it; null if that is unknown. */
export function lagOf(model, member) {
  const leader = model.leader;
  const peer = leader === null ? undefined : leader.status.peers[member.id];
  if (peer === undefined) return null;
  return {
    behind: Math.max(0, leader.status.last_log_index - peer.match_index),
    contact: peer.last_contact_ms,
    gets: peer.state,
  };
}
