// Finds messages: by key or ID, by time, live, and those that are still pending.

import { get } from "../api.js";
import { field } from "../dialog.js";
import { h, inputOf, submitted } from "../dom.js";
import { count, text, time } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import {
  button,
  card,
  empty,
  heading,
  incomplete,
  link,
  notice,
  table,
  tabs,
  whenLoaded,
} from "../widgets.js";
import {
  asParams,
  exportAll,
  filterFields,
  filterOf,
  messageColumns,
  messageHref,
  pageFooter,
} from "./message-table.js";

/** @typedef {import("../view.js").View} View */
/** @typedef {import("../api.js").Messages} Messages */
/**
 * @typedef {object} Pending
 * @property {string} broker
 * @property {string} position
 * @property {string} topic
 * @property {?string} msgId
 * @property {?string} keys
 * @property {number} storeTimestamp
 * @property {?number} dueTimestamp
 * @property {?string} producerGroup
 */

const TAIL_MS = 1000;
const TAIL_ROWS = 200;
/**
 * @type {Array<[string, import("../texts.js").Key, (view: View) => () =>
 *   import("../dom.js").Child]>}
 */
const MODES = [
  ["", "search", search],
  ["offset", "byOffset", byOffset],
  ["tail", "liveTail", tail],
  ["timers", "timers", pending],
  ["transactions", "transactions", pending],
];

/** @type {import("../view.js").Page} */
export function messagesPage(view) {
  const [mode, , start] = MODES.find(([it]) => it === view.path[1]) ?? MODES[0];
  const results = start(view);
  const { topic } = view.params;
  /** @type {string[]} */
  let suggestions = [];
  /** @param {string} search */
  const suggest = async (search) => {
    // The field works without suggestions, which need another permission.
    const list = await get("topics", { search }).catch(() => ({ rows: [] }));
    suggestions = list.rows.map((/** @type {{name: string}} */ it) => it.name);
    if (view.isOpen) view.draw();
  };
  suggest("");
  const oninput = (/** @type {Event} */ event) => suggest(inputOf(event).value);
  const onsubmit = (/** @type {Event} */ event) => {
    const target = href(view.path, asParams(submitted(event)));
    if (target === location.hash) view.reload();
    else location.hash = target;
  };
  const save = () => exportAll("messages", { topic: topic.trim(), ...filterOf(view) });
  /** @param {"queue" | "offset"} name */
  const number = (name) =>
    field(t(name), name, { type: "number", min: 0, required: true, value: view.params[name] });
  const placeholder = () => start === pending && t("allTopics");
  return () => [
    heading(t("messages"), { actions: !mode && button(t("export"), save, "", !topic) }),
    tabs(
      MODES.map(([it, title]) => [
        t(title),
        href(["messages", it].filter(Boolean), { topic }),
        it === mode,
      ]),
    ),
    card(null, [
      h(
        "form.toolbar",
        { onsubmit },
        field(t("topic"), "topic", {
          value: topic,
          list: "topics",
          oninput,
          placeholder: placeholder(),
        }),
        h(
          "datalist",
          { id: "topics" },
          suggestions.map((value) => h("option", { value })),
        ),
        !mode && filterFields(view),
        start === byOffset && [number("queue"), number("offset")],
        h("button.primary", {}, t(mode ? "show" : "search")),
      ),
      results(),
    ]),
  ];
}

/**
 * @param {import("../api.js").Summary[]} messages
 * @param {string} whenEmpty
 */
function messageTable(messages, whenEmpty) {
  return table(
    messages,
    messageColumns([
      { title: t("queue"), cell: (it) => `${it.broker} / ${it.queueId}` },
      { title: t("offset"), style: "num", cell: (it) => count(it.queueOffset) },
    ]),
    whenEmpty,
  );
}

/** @param {View} view */
function search(view) {
  const { topic, key, tag, body, from, to, before } = view.params;
  if (!topic && !key) return () => empty(t("searchHint"));
  const whenEmpty = key || tag || body || from || to ? "noMatch" : "noMessages";
  /** @type {import("../view.js").Loaded<Messages>} */
  const found = view.watch(() =>
    key && !tag && !body
      ? get("messages/search", { topic, key, from, to })
      : get("messages", { topic, ...filterOf(view), before }),
  );
  return () =>
    whenLoaded(found, (page) => [
      incomplete(page.failures),
      page.truncated && notice("info", t("moreMatches")),
      messageTable(page.messages, t(page.remaining ? "noMatchYet" : whenEmpty)),
      pageFooter(view, page),
    ]);
}

/** @param {View} view */
function byOffset(view) {
  const { topic, queue, offset } = view.params;
  if (!topic || !queue || !offset) return () => empty(t("offsetHint"));
  /** @type {import("../view.js").Loaded<Messages>} */
  const found = view.watch(() => get("messages/at", { topic, queue, offset }));
  return () =>
    whenLoaded(found, (it) => [incomplete(it.failures), messageTable(it.messages, t("noMatch"))]);
}

/** @param {View} view */
function tail(view) {
  const { topic } = view.params;
  if (!topic) return () => empty(t("tailHint"));
  /** @type {import("../api.js").Summary[]} */
  let rows = [];
  /** @type {string | undefined} */
  let after;
  let [skipped, isPaused] = [0, false];
  const polled = view.watch(async () => {
    if (isPaused) return [];
    const asked = after;
    /** @type {Messages} */
    const page = await get("messages", { topic, after });
    // A reload has overtaken this request, and has the same messages.
    if (asked !== after) return page.failures;
    if (after) skipped += page.remaining ?? 0;
    [rows, after] = [[...page.messages, ...rows].slice(0, TAIL_ROWS), page.newer];
    return page.failures;
  }, TAIL_MS);
  const onclick = () => {
    isPaused = !isPaused;
    view.draw();
  };
  return () =>
    whenLoaded(polled, (failures) => [
      incomplete(failures),
      h(
        "div.toolbar.status",
        {},
        h(isPaused ? "span" : "span.live", {}, t(isPaused ? "paused" : "live")),
        h("span.muted", {}, skipped > 0 && t("tailSkipped", count(skipped))),
        h("button.small", { type: "button", onclick }, t(isPaused ? "resume" : "pause")),
      ),
      messageTable(rows, t("waitingForMessages")),
    ]);
}

/** @param {View} view */
function pending(view) {
  const [, kind] = view.path;
  const isTimer = kind === "timers";
  /** @type {import("../view.js").Loaded<Omit<Messages, "messages"> & {messages: Pending[]}>} */
  const found = view.watch(
    () => get("messages/pending", { kind, topic: view.params.topic }),
    10_000,
  );
  return () =>
    whenLoaded(found, ({ messages, truncated, failures }) => [
      incomplete(failures),
      truncated && notice("info", t("morePending")),
      table(
        messages,
        [
          { title: t("storeTime"), cell: (it) => link(messageHref(it), time(it.storeTimestamp)) },
          isTimer && { title: t("dueTime"), cell: (it) => time(it.dueTimestamp) },
          { title: t("topic"), cell: (it) => it.topic },
          !isTimer && {
            title: t("producerGroup"),
            style: "short",
            cell: (it) => text(it.producerGroup),
          },
          { title: t("keys"), style: "short", cell: (it) => text(it.keys) },
          { title: t("messageId"), style: "mono.grow", cell: (it) => text(it.msgId) },
        ],
        t(isTimer ? "noTimers" : "noTransactions"),
      ),
    ]);
}
