// Values as they are: the text of JSON is shown and sent unchanged, because reading it with JavaScript's
// numbers would turn 1.0 into 1 and lose digits.

import { contentOf, readable, toBase64 } from "./bytes.js";

/** An object with one string, whose name may be `$base64`. Both may have escapes. */
const ONE_STRING = /^\{\s*"[$\\][^"]*"\s*:\s*"[^"]*"\s*\}$/;
const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/;

const isPadded = (base64) => BASE64.test(base64) && base64.length % 4 === 0;

/**
 * @param {string} base64 Padded Base64.
 * @returns {boolean} Whether the bits after its last byte are zero. Nodes take no other text for bytes.
 */
const isCanonical = (base64) => btoa(atob(base64.slice(-4))) === base64.slice(-4);

/**
 * @param {string} json A JSON text, or its start.
 * @returns {string | null} The Base64, if a node takes the text for bytes, as `bytes_in` in raft-common does.
 */
function base64Of(json) {
  if (!ONE_STRING.test(json)) return null;
  try {
    const { $base64: base64 } = JSON.parse(json);
    return base64 !== undefined && isPadded(base64) && isCanonical(base64) ? base64 : null;
  } catch {
    // The start of a value has ended within a string.
    return null;
  }
}

/** Returns the kind of a JSON value, and bytes as base64. */
export function kindOf(json) {
  const base64 = base64Of(json);
  if (base64 !== null) return { kind: "bytes", base64 };
  switch (json[0]) {
    case '"': return { kind: "string" };
    case "{": return { kind: "object" };
    case "[": return { kind: "array" };
    case "t": case "f": return { kind: "boolean" };
    case "n": return { kind: "null" };
    default: return { kind: "number" };
  }
}

/**
 * A stored JSON object can have the form of encoded bytes, if it is from an older release.
 * A trailing space tells the two apart.
 * @param {string} json A stored value that is known to be JSON.
 * @returns {string} The value, for which `kindOf` does not return bytes.
 */
export const markAsJson = (json) => (base64Of(json) === null ? json : `${json} `);

/**
 * @param {string} json The value to write.
 * @returns {boolean} Whether `POST /api/set` would turn such an object into bytes.
 */
export const becomesBytes = (json) => json.endsWith(" ") && base64Of(json.trimEnd()) !== null;

/** The number of bytes that a text has as UTF-8. */
export const sizeOf = (text) => new TextEncoder().encode(text).length;

/** The number of bytes in base64. */
export function base64Size(base64) {
  const padding = base64.endsWith("==") ? 2 : base64.endsWith("=") ? 1 : 0;
  return (base64.length / 4) * 3 - padding;
}

const escaped = (char) => Array.from({ length: char.length }, (_, at) => `\\u${char.charCodeAt(at).toString(16).padStart(4, "0")}`).join("");

const PICTOGRAPH = String.raw`\p{Extended_Pictographic}(?:\ufe0f|\p{Emoji_Modifier})?`;
/** The scripts from Arabic to Sinhala, whose spelling uses U+200C and U+200D. */
const JOINING = String.raw`[\u0620-\u0dff]`;
/** Where invisible characters change how their neighbours are drawn: in flags, other emoji, keycaps and words. */
const SHAPED = new RegExp(String.raw`(\u{1f3f4}[\u{e0061}-\u{e007a}]{4,6}\u{e007f}|${PICTOGRAPH}(?:\u200d${PICTOGRAPH})*|[#*0-9]\ufe0f\u20e3|(?<=${JOINING})[\u200c\u200d](?=${JOINING}))`, "u");
const HIDING = /[\u0000-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]|[\ud800-\udbff](?![\udc00-\udfff])|(?<![\ud800-\udbff])[\udc00-\udfff]/g;
const BLANK = /(?! )\p{White_Space}|\p{Default_Ignorable_Code_Point}|\u2800/gu;

/** Escapes what `pattern` matches, except where it is part of an emoji or a word. */
function escapeUnshaped(text, pattern) {
  if (text.search(pattern) === -1) return text;
  return text.split(SHAPED).map((part, position) => (position % 2 === 0 ? part.replace(pattern, escaped) : part)).join("");
}

/** A text in which nothing is hidden: what is not seen, or turns the text around, stands as an escape. */
export const visible = (text) => escapeUnshaped(text, HIDING);

/**
 * The same for a key, of which every character counts: blanks at its ends, and those that look like others, stand
 * as escapes too.
 */
export const visibleKey = (key) => visible(escapeUnshaped(key.replace(/^ +| +$/g, escaped), BLANK));

/** A JSON text with its characters as they are, where they can be: only what needs an escape keeps it. */
export function legible(json) {
  return json.replace(/\\(?:u([0-9a-fA-F]{4})|[^u])/g, (escape, hex) => {
    const code = hex === undefined ? 0 : parseInt(hex, 16);
    return code < 0x20 || code === 0x22 || code === 0x5c ? escape : String.fromCharCode(code);
  });
}

/**
 * @param {string} text
 * @returns {string} The same as `visible`, but line breaks and tabs are kept.
 */
export const visibleLines = (text) => text.replaceAll("\r\n", "\n").replace(/[^\n\t]+/g, visible);

/**
 * @param {string} json A JSON value, or its start.
 * @returns {string} The value for display. A multi-line string has line breaks in place of their escapes.
 */
export function visibleJson(json) {
  const lines = json.startsWith('"') ? json.replace(/((?:\\r)?\\n)|\\./g, (escape, lineBreak) => (lineBreak ? "\n" : escape)) : json;
  return visibleLines(legible(lines));
}

/**
 * @param {string} json A value.
 * @returns {string} The value for display. Bytes are text if possible, and otherwise Base64.
 */
export function displayed(json) {
  const { kind, base64 } = kindOf(json);
  if (kind !== "bytes") return visibleJson(json);
  return visibleLines(readable(contentOf(base64)));
}

/** The beginning of a text, with no character cut in two. */
export function beginning(text, most) {
  const end = /[\ud800-\udbff]/.test(text[most - 1] ?? "") ? most - 1 : most;
  return text.slice(0, end);
}

const shorten = (text, most) => (text.length > most ? `${beginning(text, most)}…` : text);

/**
 * Converts the form's input into a value. Returns its JSON text and the name of its kind, or an error.
 * With `asBytes`, text and JSON are stored as their UTF-8 bytes, exactly as typed.
 */
export function typed(kind, text, asBytes = false) {
  if (asBytes && kind !== "base64") {
    const { error } = kind === "json" ? typed(kind, text) : {};
    if (error !== undefined) return { error };
    const { json, says } = typed("base64", toBase64(new TextEncoder().encode(text)));
    return { json, says: `${says} of UTF-8` };
  }
  if (kind === "text") {
    const json = JSON.stringify(text);
    return { json, says: text === "" ? "Stored as the empty string" : `Stored as the string ${shorten(json, 60)}` };
  }
  if (kind === "base64") {
    const compact = text.replace(/\s+/g, "");
    const padded = compact.replaceAll("-", "+").replaceAll("_", "/");
    if (!isPadded(padded)) return { error: "Invalid Base64: use letters, digits, + and /, padded with = to a multiple of four." };
    if (!isCanonical(padded)) {
      const end = padded.slice(-4);
      return { error: `Invalid Base64: “${end}” has bits beyond its last byte. Without them, it is “${btoa(atob(end))}”.` };
    }
    const size = base64Size(padded);
    return { json: `{"$base64":"${padded}"}`, says: `Stored as ${size === 1 ? "1 byte" : `${size} bytes`}` };
  }
  const json = text.trim();
  if (json === "") return { error: "Enter a JSON value. Strings need quotes." };
  try {
    JSON.parse(text);
  } catch (error) {
    return { error: `Invalid JSON: ${error.message}` };
  }
  const { kind: name, base64 } = kindOf(json);
  if (name === "bytes") return { json, says: `Stored as ${base64Size(base64)} bytes` };
  const article = { object: "the object", array: "the array", string: "the string", number: "the number", boolean: "the boolean", null: "" }[name];
  return { json, says: `Stored as ${article} ${shorten(json.slice(0, 1000).replace(/\s*\n\s*/g, " "), 60)}`.replace("  ", " ") };
}

/** Deeper levels are not indented further: the text would grow with the square of its length. */
const MOST_LEVELS = 24;

/** The lines of a JSON text, with one for each field and element. Only its blanks change, so its numbers stay exact. */
export function formatted(json) {
  const tokens = json.match(/"[^"\\]*(?:\\.[^"\\]*)*(?:"|\\?$)|[{[]\s*[}\]]|[{}[\],:]|[^\s"{}[\],:]+/g) ?? [];
  const lines = [""];
  let level = 0;
  const add = (part) => (lines[lines.length - 1] += part);
  const newLine = () => lines.push("  ".repeat(Math.max(0, Math.min(level, MOST_LEVELS))));
  for (const token of tokens) {
    if (token === "}" || token === "]") {
      level -= 1;
      newLine();
    }
    add(token === ":" ? ": " : /^[{[]\s/.test(token) ? token.replace(/\s+/, "") : token);
    if (token === "{" || token === "[") level += 1;
    if (token === "{" || token === "[" || token === ",") newLine();
  }
  return lines;
}
