// What each operation on the cluster would do: its preview, its request, and the same as a command.
//
// A plan has a `title`, `lines` of text, and either an `obstacle` or a `request`. `before` and `after` describe the
// voters, `warning` names a risk, and `commands` are for a shell. `done(answer)` says what came of the request, and
// `isInEffect(model)` whether the cluster is as the request leaves it. `explainDelay(model)` has the lines for a timeout.

import { bytes, duration, number, plural } from "./dom.js";
import { majorityOf } from "./picture/words.js";

const NAME = /^[A-Za-z0-9_.-]{1,64}$/;
const ADDRESS = /^(\[[^\s\]]+\]|[^\s:/@,[\]]+):(\d{1,5})$/;
const LOOPBACK = /^(localhost|127\.[\d.]+|\[::1\])$/;

/** A word as a shell reads it unchanged. */
const quote = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** A command of raft-server. A value must not be taken for an option, nor a node's name for a command. */
function command(words, values, options) {
  const flags = Object.entries(options).flatMap(([name, value]) => {
    if (typeof value === "boolean") return value ? [`--${name}`] : [];
    return value.startsWith("-") ? [`--${name}=${value}`] : [`--${name}`, value];
  });
  const mayBeCommand = words.length === 0 && /^[a-z]+$/.test(values[0]);
  const rest = mayBeCommand || values.some((value) => value.startsWith("-")) ? [...flags, "--", ...values] : [...values, ...flags];
  return ["raft-server", ...words, ...rest].map(quote).join(" ");
}

const belonging = (model) => model.members.filter((member) => member.role !== "none");
const votersOf = (model) => belonging(model).filter((member) => member.role === "voter");
const roleOf = (model, name) => model.members.find(({ id }) => id === name)?.role ?? "none";
const endpoints = (model, but) => belonging(model).filter(({ id }) => id !== but).map(({ address }) => address).join(",");
const client = (model, words, values = [], options = {}) => command(["client", ...words], values, { ...options, endpoints: endpoints(model) });

/** Whether a member counts for a majority now. The leader's view decides, because this page may not reach everybody. */
function works(model, member) {
  return member === model.leader || (model.leader.status.peers[member.id]?.reachable ?? false);
}

/** The figures of a set of voters, of which some work. */
function quorum(voters, working) {
  const majority = majorityOf(voters);
  return { voters, working, majority, spare: working - majority };
}

/** The figures now, and after a voter has left or a working one has come. */
function change(model, leaving, coming) {
  const figures = (voters, more) => quorum(voters.length + more, voters.filter((voter) => works(model, voter)).length + more);
  const before = figures(votersOf(model), 0);
  const after = figures(votersOf(model).filter((voter) => voter !== leaving), coming ? 1 : 0);
  if (before.voters === after.voters || after.spare < 0) return { before, after };
  const warning = after.spare === 0 ? "Afterwards, one more voter failure stops all writes."
    : after.voters % 2 === 0 ? `${after.voters} voters tolerate no more failures than ${after.voters - 1}. Prefer an odd number.` : null;
  return { before, after, warning };
}

function transfer(model, { member }) {
  if (member === null) return { obstacle: "Choose the new leader." };
  const old = model.leader;
  const behind = old.status.last_log_index - (old.status.peers[member.id]?.match_index ?? 0);
  const priority = (id) => old.status.members.find(({ node_id }) => node_id === id)?.priority ?? 0;
  return {
    title: `Make ${member.id} the leader`,
    obstacle: works(model, member) ? null : `The leader cannot reach ${member.id}, so it cannot take over.`,
    lines: [
      `${old.id} pauses new writes${behind > 0 ? `, sends ${member.id} the ${plural(behind, "entry", "entries")} that it lacks,` : ""} and tells ${member.id} to start an election in term ${old.status.term + 1}.`,
      "Writes usually wait for a few milliseconds. The voters and the quorum stay the same.",
    ],
    warning: priority(old.id) > priority(member.id) ? `${old.id} has a higher priority, so it will take over again.` : null,
    commands: [client(model, ["transfer"], [member.id])],
    request: { method: "POST", path: "api/transfer", body: { node_id: member.id } },
    done: ({ leader_id, term }) => `${leader_id} leads term ${term}`,
    isInEffect: (now) => now.leader?.id === member.id,
  };
}

function snapshot(model) {
  const { commit_index, snapshot_index } = model.leader.status;
  return {
    title: "Take a snapshot",
    lines: [
      `Every member writes its state to a file, up to entry ${number(commit_index)} or later. It can then drop older entries from its log.`,
      snapshot_index === 0 ? "The leader has no snapshot yet." : `The leader's last snapshot ends at entry ${number(snapshot_index)}.`,
      "Reads and writes continue. The voters and the quorum stay the same.",
    ],
    commands: [client(model, ["snapshot"])],
    request: { method: "POST", path: "api/snapshot", body: {}, isLong: true },
    done: (answer) => `The snapshot ends at entry ${number(answer.index)}: ${bytes(answer.bytes)} in ${duration(answer.took_ms)}`,
  };
}

function backup(model) {
  const file = `raft-backup-${new Date().toISOString().slice(0, 10)}`;
  return {
    title: "Download a backup",
    lines: [
      `The cluster takes a snapshot with all acknowledged writes (${plural(model.keys ?? 0, "key", "keys")}), and your browser saves it. raft-server restore creates a new cluster from the file.`,
      "Reads and writes continue. The browser receives the whole file before it saves it: for gigabytes, use the command.",
    ],
    warning: "The file has all keys and values, and is not encrypted.",
    commands: [command(["backup"], [], { output: file, endpoints: endpoints(model) })],
    request: { method: "GET", path: "api/backup", file, isLong: true },
    waiting: "Waiting for the backup, which needs a quorum …",
    done: (blob) => `Downloaded ${file}: ${bytes(blob.size)}`,
  };
}

/** Why a new member cannot have this name or address; null if it can. A learner may be named again, to correct it. */
function wrongNewcomer(model, name, address) {
  if (name === "" || address === "") return "Enter the name and the address of the new member.";
  if (!NAME.test(name)) return "A name has 1 to 64 characters of A-Z a-z 0-9 _ . -";
  const port = Number(ADDRESS.exec(address)?.[2] ?? 0);
  if (port < 1 || port > 65535) return "The address must be HOST:PORT, such as 10.0.0.7:12000.";
  if (votersOf(model).some(({ id }) => id === name)) return `${name} is already a member.`;
  const owner = belonging(model).find((member) => member.address === address && member.id !== name);
  return owner === undefined ? null : `${owner.id} has this address.`;
}

/** The command that starts a new member. */
function start(model, name, address, but) {
  const [, host, port] = ADDRESS.exec(address);
  const listen = ["localhost", "127.0.0.1"].includes(host) ? {}
    : /^([\d.]+|\[.*)$/.test(host) ? { host: host.replace(/[[\]]/g, "") }
    : { host: "0.0.0.0", advertise: address };
  return command([], [name, port], { join: endpoints(model, but) || endpoints(model), ...listen });
}

/** What that command lacks. */
function startAdvice(address) {
  const orElse = LOOPBACK.test(ADDRESS.exec(address)[1]) ? "if it has any" : "or --insecure if the network is trusted";
  return `Add the cluster's options for TLS and tokens, ${orElse}.`;
}

const changed = (says) => (answer) => `${says} at log index ${number(answer.configuration_index)}`;

/** What else a new voter needs if the only one may be a single node, which promotes no learner. */
function restartOfSingle(model, address) {
  if (votersOf(model).length > 1) return "";
  return `. If ${model.leader.id} runs as a single node, you must also restart it with --join ${address} instead of --single or --peers`;
}

/** Says why a new member is no voter yet; null if the model does not show that. */
const explainNewcomer = (name, address) => (now) => {
  const peer = now.leader.status.peers[name];
  if (peer === undefined || roleOf(now, name) !== "learner") return null;
  const state = peer.reachable && peer.last_contact_ms !== null
    ? `${name} runs, and is still catching up.`
    : `${name} has not started, or the leader cannot reach it at ${address}. Start it with the second command.`;
  return [state, "It is a learner meanwhile. Retry to continue waiting, or remove it."];
};

function add(model, { name, address, learner }) {
  const obstacle = wrongNewcomer(model, name, address);
  if (obstacle !== null) return { obstacle };
  return {
    title: `Add ${name}`,
    ...change(model, null, !learner),
    lines: [
      `${name} receives the data as a learner, which has no vote. ${learner ? "It stays one until you run raft-server client members promote." : `It becomes a voter once it has caught up${restartOfSingle(model, address)}.`}`,
      `Confirm first. Then start it on an empty directory with the second command. ${startAdvice(address)}`,
    ],
    commands: [client(model, ["members", "add"], [name, address], { learner }), start(model, name, address)],
    request: { method: "POST", path: "api/members", body: { node_id: name, address, learner } },
    waiting: `Waiting until ${name} runs and has caught up …`,
    explainDelay: explainNewcomer(name, address),
    done: changed(`${name} is a ${learner ? "learner" : "voter"}`),
    isInEffect: (now) => now.members.some((it) => it.id === name && it.address === address && it.role === (learner ? "learner" : "voter")),
  };
}

function replace(model, { member, name, address }) {
  const obstacle = member === null ? "Choose the voter to replace." : wrongNewcomer(model, name, address);
  if (obstacle !== null) return { obstacle };
  return {
    title: `Replace ${member.id} with ${name}`,
    ...change(model, member, true),
    lines: [
      `${name} receives the data as a learner. Once it has caught up, one change makes it a voter and removes ${member.id}.`,
      member === model.leader ? `${member.id} leads now, so another voter takes over.` : "",
      `Confirm first. Then start ${name} on an empty directory with the second command. ${startAdvice(address)} Stop ${member.id} at the end.`,
    ],
    commands: [client(model, ["members", "replace"], [member.id, name, address]), start(model, name, address, member.id)],
    request: { method: "POST", path: "api/members", body: { node_id: name, address, replaces: member.id } },
    waiting: `Waiting until ${name} runs and has caught up …`,
    explainDelay: explainNewcomer(name, address),
    done: changed(`${name} replaced ${member.id}`),
    isInEffect: (now) => roleOf(now, name) === "voter" && roleOf(now, member.id) === "none",
  };
}

function remove(model, { member }) {
  if (member === null) return { obstacle: "Choose the member to remove." };
  const figures = change(model, member, false);
  const { voters, working, majority } = figures.after;
  if (voters === 0) return { obstacle: `${member.id} is the only voter, and a cluster needs one.` };
  const tooFew = `${working} of the remaining ${voters} voters would be available, but the quorum is ${majority}. Bring the others back or remove them first.`;
  return {
    title: `Remove ${member.id}`,
    ...figures,
    obstacle: working < majority ? tooFew : null,
    lines: [
      member === model.leader ? `${member.id} leads now, so another voter takes over.` : "",
      `${member.id} gets no more writes. It keeps running and keeps its data until you stop it.`,
      member.id === model.servedBy ? "It serves this page: afterwards, open the page of another member." : "",
    ],
    commands: [client(model, ["members", "remove"], [member.id])],
    request: { method: "DELETE", path: "api/members", query: { node_id: member.id } },
    done: changed(`${member.id} was removed`),
    isInEffect: (now) => roleOf(now, member.id) === "none",
  };
}

/** The operations by their names. `choices(model)` are the members to choose from, and `chosen` labels that choice. */
export const OPERATIONS = {
  Transfer: { plan: transfer, chosen: "New leader", choices: (model) => votersOf(model).filter((voter) => voter !== model.leader) },
  Snapshot: { plan: snapshot },
  Backup: { plan: backup },
  Add: { plan: add, hasNewcomer: true, mayLearn: true },
  Replace: { plan: replace, chosen: "Voter to replace", choices: votersOf, hasNewcomer: true },
  Remove: { plan: remove, chosen: "Member to remove", choices: belonging },
};

/** Returns the plan of an operation, for what the user has entered. Requests go to `home`, which served the page. */
export function planOf(operation, model, entered, home) {
  const known = model?.leader ? operation.plan(model, entered) : { obstacle: "This operation needs a leader, and none is reachable." };
  const plan = { title: null, obstacle: null, warning: null, lines: [], commands: [], ...known };
  const isHomeUp = model?.members.some(({ id, reach }) => id === home && reach === "up");
  if (model !== null && home !== null && home !== model.servedBy && !isHomeUp) {
    return { ...plan, obstacle: `${home} served this page, and is not responding. Use the command, or open the page of another member.` };
  }
  if (!model?.isServerOutside) return plan;
  return { ...plan, obstacle: `${model.servedBy} serves this page, and is not a member. Use the command, or open the page of a member.` };
}
