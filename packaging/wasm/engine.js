// Makes films in the browser, with the simulator as WebAssembly. It replaces the page's engine.js, which asks a server.

let compiled = null;

/** Returns the film of a link, or `{ error }`. `file` is the file that the user has opened, if any. */
export async function filmOf(link, file) {
  try {
    // Not every host sends the media type that compileStreaming demands.
    compiled ??= await WebAssembly.compile(await (await fetch("playground.wasm")).arrayBuffer());
    // A failed check leaves an instance unusable, so each film gets its own.
    const { exports } = await WebAssembly.instantiate(compiled);
    return run(exports, new TextEncoder().encode(link), new Uint8Array(await file?.arrayBuffer() ?? 0));
  } catch (error) {
    return { error: `The simulator cannot run: ${error.message}` };
  }
}

function run(simulator, link, file) {
  const bytes = (address, length) => new Uint8Array(simulator.memory.buffer, address >>> 0, length);
  const length = link.length + file.length;
  const question = bytes(simulator.playground_question(length), length);
  question.set(link);
  question.set(file, link.length);
  try {
    simulator.playground_run(link.length);
  } catch (trap) {
    if (simulator.playground_answer_length() === 0) throw trap;
  }
  return JSON.parse(new TextDecoder().decode(bytes(simulator.playground_answer(), simulator.playground_answer_length())));
}
