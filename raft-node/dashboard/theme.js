// The button that switches between light and dark. The page itself applies what is remembered, before it is painted.

import { byId } from "./dom.js";

const root = document.documentElement;
const system = matchMedia("(prefers-color-scheme: dark)");
const isDark = () => (root.dataset.theme ?? (system.matches ? "dark" : "light")) === "dark";

function show() {
  byId("theme").querySelector("use").setAttribute("href", isDark() ? "#icon-sun" : "#icon-moon");
  byId("theme").title = isDark() ? "Light theme" : "Dark theme";
}

byId("theme").addEventListener("click", () => {
  root.dataset.theme = isDark() ? "light" : "dark";
  try {
    localStorage.setItem("raft-theme", root.dataset.theme);
  } catch {
    // If the browser stores nothing, the choice lasts as long as the page.
  }
  show();
});
system.addEventListener("change", show);
show();
