// Normalizes queries before the theme's search worker handles them. hooks.py prepends this file to it.
// The theme treats every word as a prefix, which bypasses stemming and stop words: in a question, "a" would
// match every word that starts with it. It also parses the dashes of a flag as operators.
addEventListener("message", ({ data: message }) => {
  const QUERY = 2;
  if (message.type !== QUERY) return;
  const stem = (word) => lunr.stemmer(new lunr.Token(word)).toString();
  message.data = message.data
    .toLowerCase()
    .split(/[^\w.]+|\.(?!\d)/)
    .filter((word) => word && lunr.stopWordFilter(word))
    .map(stem)
    // The boosted term matches whole words, and the bare one prefixes, for results while typing. lunr stems
    // a term again unless it has a wildcard, and that changes some stems.
    .map((term) => (stem(term) === term ? `${term}^20 ${term}` : `${term}*^20`))
    .join(" ");
});
