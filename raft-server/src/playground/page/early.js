// Runs before the page is painted, so that a remembered theme does not flash.
try {
  const theme = localStorage.getItem("raft-theme");
  if (["light", "dark"].includes(theme)) document.documentElement.dataset.theme = theme;
} catch { /* Nothing is remembered. */ }
