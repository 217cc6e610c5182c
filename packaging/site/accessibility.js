// Corrects names and roles in the theme's markup, part of which its own script creates.

function correctMarkup() {
  document.querySelector(".md-search")?.setAttribute("aria-label", "Search");
  for (const buttons of document.querySelectorAll(".md-code__nav")) {
    buttons.setAttribute("role", "none");
  }
  for (const region of document.querySelectorAll(".md-typeset__scrollwrap, pre > code")) {
    if (region.scrollWidth > region.clientWidth) region.tabIndex = 0;
  }
}

correctMarkup();
new MutationObserver(correctMarkup).observe(document.querySelector(".md-content"), {
  childList: true,
  subtree: true,
});
