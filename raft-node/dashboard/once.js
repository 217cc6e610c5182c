// Makes a double click, a held Enter key and a doubled Ctrl+Enter act once, on the whole page. The first one often
// brings another control under the pointer, for which the second one was not meant.
//
// A control with `data-repeats` is meant to be clicked again, such as a pager, so it gets each of its own clicks.

/** The second press of a doubled Enter comes sooner than this. */
const DOUBLE_MS = 500;

let firstClicked = null;
/** The last Enter that submitted a form, unless something was typed since. */
let submitted = null;

const repeats = (target) => target.closest("[data-repeats]") !== null;

function drop(event) {
  event.preventDefault();
  event.stopImmediatePropagation();
}

function onClick(event) {
  if (event.detail <= 1) firstClicked = event.target;
  else if (event.target !== firstClicked || !repeats(event.target)) drop(event);
}

function onKey(event) {
  const { key, target, timeStamp } = event;
  if (key !== "Enter" || event.isComposing) return;
  const hasModifier = event.ctrlKey || event.metaKey;
  if (hasModifier || target instanceof HTMLInputElement) {
    const isSame = submitted?.target === target && submitted.hasModifier === hasModifier;
    const isDoubled = isSame && timeStamp - submitted.timeStamp < DOUBLE_MS;
    submitted = { target, hasModifier, timeStamp };
    if (event.repeat || isDoubled) drop(event);
  } else if (event.repeat && !(target instanceof HTMLTextAreaElement) && !repeats(target)) {
    drop(event);
  }
}

addEventListener("click", onClick, { capture: true });
addEventListener("keydown", onKey, { capture: true });
addEventListener("input", () => (submitted = null), { capture: true });
