// The value editor: converts a stored value to editable text, and draws line numbers and JSON highlighting.
//
// The text area is transparent, and covers a copy of its text that has the colours and determines the height.

import { contentOf, toBase64 } from "./bytes.js";
import { attribute, byId, fill, h } from "./dom.js";
import { kindOf, typed } from "./values.js";

/** Larger values get a plain text area, because the copy is rebuilt for each keystroke. */
const MAX_HIGHLIGHTED_CHARACTERS = 30_000;
const MAX_HIGHLIGHTED_LINES = 999;
const JSON_TOKEN = /("(?:[^"\\]|\\.)*"?|-?\d[\d.eE+-]*|\b(?:true|false|null)\b)/;

/**
 * @typedef {object} Editable
 * @property {"text" | "json" | "base64"} format
 * @property {string} text With LF line endings, because a text area has no others.
 * @property {boolean} isBytes
 * @property {boolean} isCrlf Whether the stored value has CRLF line endings.
 */

/**
 * @param {string} json A stored value.
 * @returns {Editable} Text with mixed line endings is escaped as JSON or Base64, which keeps them.
 */
export function toEditable(json) {
  const { kind, base64 } = kindOf(json);
  const isBytes = kind === "bytes";
  const escaped = isBytes ? { format: "base64", text: base64 } : { format: "json", text: json };
  const plain = isBytes ? contentOf(base64) : kind === "string" ? { format: "text", text: JSON.parse(json) } : escaped;
  const hasCr = plain.text.includes("\r");
  const isCrlf = hasCr && !/\r(?!\n)|(?<!\r)\n/.test(plain.text);
  const { format, text } = hasCr && !isCrlf ? escaped : plain;
  return { format, text: text.replace(/\r\n?/g, "\n"), isBytes, isCrlf };
}

/**
 * @param {string} text The editor's text.
 * @param {boolean} isCrlf Whether its line breaks stand for CRLF.
 * @returns {string} Its UTF-8 in Base64.
 */
export const textToBase64 = (text, isCrlf) => toBase64(new TextEncoder().encode(isCrlf ? text.replaceAll("\n", "\r\n") : text));

/**
 * @param {string} base64
 * @param {boolean} isCrlf Whether the editor's line breaks stand for CRLF.
 * @returns {string | null} The text that stands for the same bytes; null if there is none.
 */
export function base64ToText(base64, isCrlf) {
  const { json } = typed("base64", base64);
  if (json === undefined) return null;
  const editable = toEditable(json);
  const hasOtherLineBreaks = editable.text.includes("\n") && editable.isCrlf !== isCrlf;
  return editable.format === "base64" || hasOtherLineBreaks ? null : editable.text;
}

/**
 * @param {string} line A line of JSON, which may be invalid.
 * @returns {(string | HTMLElement)[]} Its text, with an element for each name and value.
 */
function highlightJson(line) {
  return line.split(JSON_TOKEN).map((part, position, parts) => {
    if (position % 2 === 0) return part;
    const token = !part.startsWith('"') ? "literal" : /^\s*:/.test(parts[position + 1]) ? "name" : "string";
    return h("span", { "data-token": token }, part);
  });
}

/**
 * Redraws the editor after its text or format has changed.
 * @param {Editable["format"]} format
 * @param {string | undefined} error Why the text is invalid. If the browser's message names a line, that is marked.
 * @returns {void}
 */
export function drawEditor(format, error) {
  const { value } = byId("value");
  const lines = value.split("\n", MAX_HIGHLIGHTED_LINES + 1);
  const isPlain = value.length > MAX_HIGHLIGHTED_CHARACTERS || lines.length > MAX_HIGHLIGHTED_LINES;
  const errorLine = Number(/line (\d+) column/.exec(error ?? "")?.[1]);
  attribute(byId("editor"), "data-plain", String(isPlain));
  attribute(byId("value"), "aria-invalid", String(error !== undefined));
  fill(byId("editor-lines"), [isPlain ? [] : lines, format, errorLine], ([shown]) => shown.map((line, position) =>
    h("div", { "data-error": position + 1 === errorLine }, ...(format === "json" ? highlightJson(line) : [line]))));
}
