// The frame around the pages, and the choice of a page by its URL.

import { get, post } from "./api.js";
import { byId, h, patch } from "./dom.js";
import { accessPage, userPage } from "./pages/access.js";
import { clusterPage } from "./pages/cluster.js";
import { consumerPage } from "./pages/consumer.js";
import { deadLettersPage } from "./pages/dead-letters.js";
import { consumersPage, deadLetterGroupsPage, topicsPage } from "./pages/lists.js";
import { loginForm } from "./pages/login.js";
import { messagePage } from "./pages/message.js";
import { messagesPage } from "./pages/messages.js";
import { quotasPage } from "./pages/quotas.js";
import { topicPage } from "./pages/topic.js";
import { href } from "./route.js";
import { language, setLanguage, t } from "./texts.js";
import { View } from "./view.js";
import { badge, button, heading, notice } from "./widgets.js";

/** @typedef {import("./view.js").Page} Page */

/**
 * `needs` is an action on the cluster.
 * @type {Array<{path: string, title: import("./texts.js").Key, icon: string, pages: Page[],
 *   needs?: string}>}
 */
const SECTIONS = [
  {
    path: "cluster",
    title: "cluster",
    icon: "M3 4h14v5H3zM3 11h14v5H3zM6 6.5h1M6 13.5h1",
    pages: [clusterPage],
    needs: "List",
  },
  {
    path: "topics",
    title: "topics",
    icon: "M10 3l7 3.5-7 3.5-7-3.5zM3 10l7 3.5 7-3.5M3 13.5l7 3.5 7-3.5",
    pages: [topicsPage, topicPage],
  },
  {
    path: "consumers",
    title: "consumers",
    icon: "M2 10h6M8 5v10M8 5h4M8 15h4M12 3h5v4h-5zM12 13h5v4h-5z",
    pages: [consumersPage, consumerPage],
  },
  {
    path: "messages",
    title: "messages",
    icon: "M3 5h14v10H3zM3 6l7 5 7-5",
    pages: [messagesPage, messagesPage, messagePage],
  },
  {
    path: "dead-letters",
    title: "deadLetters",
    icon: "M3 4h14v4H3zM4 8v8h12V8M8 11h4",
    pages: [deadLetterGroupsPage, deadLettersPage],
  },
  {
    path: "quotas",
    title: "quotas",
    icon: "M4 16a7.5 7.5 0 1 1 12 0zM10 12l3-4",
    pages: [quotasPage],
    needs: "List",
  },
  {
    path: "access",
    title: "access",
    icon: "M5 9h10v8H5zM7 9V6a3 3 0 0 1 6 0v3M10 12v2",
    pages: [accessPage, userPage],
    needs: "Get",
  },
];
const RETRY_MS = 3000;

/** @type {import("./api.js").Session} */
let session = { user: null, readOnly: true, canKill: false, version: "" };
/** @type {string[]} */
const clusters = [];
let view = new View(session, clusters, showLogin);
/** @type {?import("./api.js").Rights} */
let rights = null;

function allowedSections() {
  return SECTIONS.filter((it) => !it.needs || !rights || rights.cluster.includes(it.needs));
}

function section() {
  return SECTIONS.find((it) => it.path === (view.path[0] ?? allowedSections()[0].path));
}

function drawFrame() {
  const links = allowedSections().map((it) =>
    h(
      "a",
      { href: href([it.path]), "aria-current": it === section() && "page" },
      h("svg", { viewBox: "0 0 20 20", "aria-hidden": "true" }, h("path", { d: it.icon })),
      t(it.title),
    ),
  );
  patch(byId("sidebar"), [
    button(t("skipToContent"), () => byId("page").focus(), "skip"),
    h("a.brand", { href: "#/" }, h("img", { src: "icon.svg", alt: "" }), "RaftMQ"),
    h("nav", { "aria-label": t("navigation") }, links),
    h("small", {}, session.version && `v${session.version}`),
  ]);
  const isDark = document.documentElement.dataset.theme === "dark";
  const other = language() === "en" ? "zh" : "en";
  const switchLanguage = () => {
    setLanguage(other);
    drawFrame();
    view.draw();
  };
  patch(byId("topbar"), [
    h("strong", {}, clusters.join(", ")),
    session.readOnly && session.version && badge(t("readOnly"), "warn"),
    h(
      "div.actions",
      {},
      session.user && h("span.user", {}, session.user),
      session.user && button(t("logOut"), () => post("logout", {}).then(start), "quiet"),
      button(t(isDark ? "light" : "dark"), () => switchTheme(isDark ? "light" : "dark"), "quiet"),
      button(other === "zh" ? "中文" : "English", switchLanguage, "quiet"),
    ),
  ]);
  document.documentElement.lang = language();
  const title = section()?.title;
  document.title = [view.path[1], title && t(title), "RaftMQ"].filter(Boolean).join(" · ");
}

/** @param {string} theme */
function switchTheme(theme) {
  localStorage.setItem("theme", theme);
  document.documentElement.dataset.theme = theme;
  drawFrame();
}

/** @param {Page} [page] By default, that of the URL. */
function show(page) {
  view.isOpen = false;
  view = new View(session, clusters, showLogin);
  page ??= section()?.pages[Math.max(view.path.length - 1, 0)];
  const draw = page?.(view) ?? (() => [heading(t("notFound")), notice("plain", t("noSuchPage"))]);
  view.draw = () => patch(byId("page"), draw());
  document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
  byId("page").replaceChildren();
  drawFrame();
  view.draw();
}

function showLogin() {
  session = { ...session, user: null };
  show(() => () => loginForm(start));
  byId("page").querySelector("input")?.focus();
}

async function loadClusters() {
  try {
    clusters.push(...(await get("clusters")).clusters);
    drawFrame();
  } catch {
    // The page shows the cause.
    setTimeout(loadClusters, RETRY_MS);
  }
}

async function start() {
  session = await get("session").catch(() => session);
  rights = session.user ? await get("permissions").catch(() => null) : null;
  const current = section();
  if (current && !allowedSections().includes(current)) history.replaceState(null, "", "#/");
  show();
}

const prefersDark = matchMedia("(prefers-color-scheme: dark)").matches;
document.documentElement.dataset.theme =
  localStorage.getItem("theme") ?? (prefersDark ? "dark" : "light");
addEventListener("hashchange", () => {
  show();
  scrollTo(0, 0);
  byId("page").focus({ preventScroll: true });
});
start();
loadClusters();
