"use strict";

// Applies the saved or system colour theme before the first paint.

const THEME = "klamm-theme";

function chosenTheme() {
  try {
    return localStorage.getItem(THEME);
  } catch {
    return null; // Storage may be forbidden.
  }
}

function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  try {
    localStorage.setItem(THEME, theme);
  } catch {
    // Without storage, the choice applies to this page only.
  }
}

if (chosenTheme()) document.documentElement.dataset.theme = chosenTheme();

function startTheme() {
  const button = document.querySelector(".theme");
  const system = matchMedia("(prefers-color-scheme: dark)");
  const isDark = () =>
    (document.documentElement.dataset.theme ?? (system.matches ? "dark" : "light")) === "dark";
  const show = () => button.setAttribute("aria-pressed", String(isDark()));
  button.addEventListener("click", () => {
    setTheme(isDark() ? "light" : "dark");
    show();
  });
  system.addEventListener("change", show);
  show();
  button.hidden = false;
}
