// A replicated counter in Node.js. Each run adds its argument to the counter, and prints the total.
// docs/libraries/other-languages.md says how to run it.
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import koffi from "koffi";

// The declarations of raft.h that this program uses. Handles are opaque pointers.
const library = koffi.load("libraft.so.1");
const Command = koffi.struct({ index: "uint64_t", data: "const char *", size: "size_t", reply: "void *" });
const StateMachine = koffi.struct("raft_state_machine", {
  size: "size_t", name: "const char *", version: "uint32_t", user_data: "void *",
  apply: "void *", query: "void *", snapshot: "void *", restore: "void *", run_version: "void *",
  destroy: "void *", open: "void *", save: "void *", copy: "void *", close: "void *",
});
const QueueEvent = koffi.struct("raft_event", {
  size: "size_t", user_data: "void *", value: "void *", revision: "uint64_t", status: "int32_t",
  more: "bool", is_leader: "bool", result: "void *", lock: "void *",
});
const raft = {
  lastErrorMessage: library.func("const char *raft_last_error_message()"),
  configNew: library.func("int raft_node_config_new(const char *, uint16_t, _Out_ void **)"),
  configSet: library.func("int raft_node_config_set(void *, const char *, const char *)"),
  configAddStateMachine: library.func("int raft_node_config_add_state_machine(void *, raft_state_machine *)"),
  configFree: library.func("void raft_node_config_free(void *)"),
  nodeOpen: library.func("int raft_node_open(void *, _Out_ void **)"),
  nodeStart: library.func("int raft_node_start(void *)"),
  nodeClient: library.func("int raft_node_client(void *, _Out_ void **)"),
  nodeFree: library.func("void raft_node_free(void *)"),
  clientQueue: library.func("int raft_client_queue(void *, _Out_ void **)"),
  clientFree: library.func("void raft_client_free(void *)"),
  queuePropose: library.func("int raft_queue_propose(void *, const char *, const char *, size_t, void *)"),
  queueNext: library.func("bool raft_queue_next(void *, _Inout_ raft_event *)"),
  queueFree: library.func("void raft_queue_free(void *)"),
  replyWrite: library.func("int raft_reply_write(void *, const char *, size_t)"),
  replyFail: library.func("int raft_reply_fail(void *, const char *)"),
  valueData: library.func("const char *raft_value_data(void *)"),
  valueFree: library.func("void raft_value_free(void *)"),
};

function check(status) {
  if (status !== 0) throw new Error(raft.lastErrorMessage());
}

// Calls a function whose last parameter receives a new handle, and returns that handle.
function create(constructorFunction, ...parameters) {
  const handle = [null];
  check(constructorFunction(...parameters, handle));
  return handle[0];
}

function callback(parameterTypes, body) {
  return koffi.register(body, koffi.pointer(koffi.proto("void", parameterTypes)));
}

// Writes the text that `work` returns to the reply. If `work` throws, it fails the reply instead.
function respond(reply, work) {
  try {
    const text = work();
    raft.replyWrite(reply, text, Buffer.byteLength(text));
  } catch (error) {
    raft.replyFail(reply, String(error));
  }
}

// The state machine. A command is a number as text, and its result is the new total.
let total = 0n;

function add(text) {
  // An invalid command is the caller's mistake. It is a result, because a failure would halt the object.
  if (!/^-?\d+$/.test(text)) return "not an integer";
  total += BigInt(text);
  return String(total);
}

function save() {
  return String(total);
}

function load(text) {
  total = BigInt(text);
  return "";
}

const counter = {
  size: koffi.sizeof(StateMachine),
  name: "counter",
  version: 1,
  apply: callback(["void *", "void *", "size_t"], (_userData, commands, count) => {
    for (const command of koffi.decode(commands, Command, count)) {
      respond(command.reply, () => add(command.data));
    }
  }),
  query: callback(["void *", "void *", "size_t", "void *"], (_userData, _query, _size, reply) =>
    respond(reply, () => String(total)),
  ),
  snapshot: callback(["void *", "void *"], (_userData, reply) => respond(reply, save)),
  restore: callback(["void *", "const char *", "size_t", "void *"], (_userData, text, _size, reply) =>
    respond(reply, () => load(text)),
  ),
};

// Proposes a command without blocking, so that the main thread remains free to run `apply`.
async function propose(queue, command) {
  check(raft.queuePropose(queue, "counter", command, Buffer.byteLength(command), null));
  const event = { size: koffi.sizeof(QueueEvent) };
  while (!raft.queueNext(queue, event)) await sleep(1);
  check(event.status);
  const result = raft.valueData(event.value);
  raft.valueFree(event.value);
  return result;
}

const [amount = "1", port = "7300"] = process.argv.slice(2);
const config = create(raft.configNew, "counter", Number(port));
check(raft.configSet(config, "single", "true"));
check(raft.configAddStateMachine(config, counter));
const node = create(raft.nodeOpen, config);
raft.configFree(config);
try {
  check(raft.nodeStart(node));
  const client = create(raft.nodeClient, node);
  const queue = create(raft.clientQueue, client);
  raft.clientFree(client);
  console.log(await propose(queue, amount).finally(() => raft.queueFree(queue)));
} finally {
  // Freeing a node waits for its callbacks, so it must not block the thread that runs them.
  await promisify(raft.nodeFree.async)(node);
}
