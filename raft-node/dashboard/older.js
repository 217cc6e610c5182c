// Contents as nodes of the first version list them: whole values in one object. Reading that with JSON.parse would
// reorder the keys, turn 1.0 into 1 and lose digits.

import { base64Size, kindOf, sizeOf } from "./values.js";

/** The end of the string that begins at `start`. */
function stringEnd(json, start) {
  let at = start + 1;
  for (;;) {
    const quote = json.indexOf('"', at);
    if (quote < 0) throw new SyntaxError("a string has no end");
    let slashes = 0;
    while (json[quote - 1 - slashes] === "\\") slashes += 1;
    if (slashes % 2 === 0) return quote + 1;
    at = quote + 1;
  }
}

/** The end of the value that begins at `start`. */
function valueEnd(json, start) {
  if (json[start] === '"') return stringEnd(json, start);
  let at = start;
  let depth = 0;
  while (at < json.length) {
    const char = json[at];
    if (char === '"') {
      at = stringEnd(json, at);
      continue;
    }
    if (char === "{" || char === "[") depth += 1;
    else if (depth === 0 && (char === "," || char === "}" || char === "]" || char <= " ")) return at;
    else if (char === "}" || char === "]") {
      depth -= 1;
      if (depth === 0) return at + 1;
    }
    at += 1;
  }
  return at;
}

/** The members of an object, in order: each key, and its value's text. */
function members(json) {
  const found = [];
  const space = (at) => {
    while (json[at] <= " ") at += 1;
    return at;
  };
  let at = space(0);
  if (json[at] !== "{") throw new SyntaxError("not an object");
  at = space(at + 1);
  while (json[at] === '"') {
    const keyEnd = stringEnd(json, at);
    const start = space(space(keyEnd) + 1);
    const end = valueEnd(json, start);
    found.push([JSON.parse(json.slice(at, keyEnd)), json.slice(start, end)]);
    at = space(end);
    if (json[at] === ",") at = space(at + 1);
  }
  return found;
}

/** The contents that such a listing has, as `GET /api/dashboard/contents` tells them; revisions and versions are not known. */
export function contentsOf(listing) {
  const page = new Map(members(listing));
  const items = members(page.get("state_machine")).map(([key, json]) => {
    const { kind, base64 } = kindOf(json);
    const bytes = kind === "bytes";
    return { key, bytes, start: bytes ? base64 : json, length: bytes ? base64Size(base64) : sizeOf(json), revision: null, version: 1 };
  });
  return { items, more: page.has("more"), revision: Number(page.get("revision")) };
}
