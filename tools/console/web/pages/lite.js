// A parent's lite topics, and the lag of a lite group.

import { get } from "../api.js";
import { h, inputOf } from "../dom.js";
import { count, duration, text, time } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import { button, card, incomplete, link, notice, stats, table, whenLoaded } from "../widgets.js";

/** @typedef {import("../view.js").View} View */
/** @typedef {import("../api.js").Failure} Failure */
/**
 * @template T
 * @typedef {import("../view.js").Loaded<T>} Loaded
 */
/**
 * @typedef {object} LiteTopic
 * @property {string} name
 * @property {string} broker
 * @property {number} messages
 * @property {?number} lastTimestamp
 * @property {Array<{name: string, lag: number, subscribers: string[]}>} groups
 */
/** @typedef {{rows: LiteTopic[], next: ?string, total: number, failures: Failure[]}} Listing */
/**
 * @typedef {object} Lag
 * @property {number} lag
 * @property {?number} lagMs
 * @property {Array<{name: string, broker: string, lag: number, lagMs: ?number}>} backlogs
 * @property {Failure[]} failures
 */

/** A group's lag may take a pass over many lite topics. */
const LAG_REFRESH_MS = 10_000;
const LIST_REFRESH_MS = 5000;

/**
 * Starts loading a parent's lite topics, and returns how to draw them.
 * @param {View} view
 * @param {string} name
 */
export function liteTopicsCard(view, name) {
  /** @type {Loaded<Listing> & {reload: () => Promise<void>}} */
  const listing = view.watch(
    () => get("topic/lite", { name, prefix: view.params.prefix, after: view.params.after }),
    LIST_REFRESH_MS,
  );
  // Brokers page only forwards, so these are the starts of the pages that were seen.
  /** @type {string[]} */
  const earlier = [];
  /** @param {Record<string, string>} changes */
  const go = (changes) => view.update(changes, listing);
  const oninput = (/** @type {Event} */ event) => {
    earlier.length = 0;
    go({ prefix: inputOf(event).value, after: "" });
  };
  /** @param {Listing} page */
  const footer = ({ next, total, failures }) => {
    const forward = () => {
      if (view.params.after !== next) earlier.push(view.params.after ?? "");
      go({ after: next ?? "" });
    };
    return h(
      "footer",
      {},
      h("span", {}, t("liteTotal", count(failures.length ? null : total))),
      button(t("previous"), () => go({ after: earlier.pop() ?? "" }), "small", !view.params.after),
      button(t("next"), forward, "small", !next),
    );
  };
  return () => {
    const { prefix, after } = view.params;
    const label = t("searchByPrefix");
    const input = { type: "search", value: prefix, placeholder: label, "aria-label": label };
    return card(t("liteTopics"), [
      h("div.toolbar", {}, h("input.search", { ...input, oninput })),
      whenLoaded(listing, (page) => [
        incomplete(page.failures),
        topicTable(page.rows, t(prefix || after ? "noMatch" : "noLiteTopics")),
        footer(page),
      ]),
    ]);
  };
}

/**
 * A row for each lite topic and group.
 * @param {LiteTopic[]} topics
 * @param {string} whenEmpty
 */
function topicTable(topics, whenEmpty) {
  const rows = topics.flatMap((topic) =>
    (topic.groups.length ? topic.groups : [null]).map((group) => ({ ...topic, group })),
  );
  return table(
    rows,
    [
      { title: t("liteTopic"), style: "mono", cell: (it) => it.name },
      { title: t("brokerGroup"), cell: (it) => it.broker },
      { title: t("messages"), style: "num", cell: (it) => count(it.messages) },
      { title: t("lastMessage"), style: "num", cell: (it) => time(it.lastTimestamp) },
      {
        title: t("consumerGroup"),
        cell: ({ group }) => (group ? link(href(["consumers", group.name]), group.name) : text("")),
      },
      {
        title: t("subscribers"),
        style: "mono.grow",
        cell: (it) => text(it.group?.subscribers.join(", ")),
      },
      { title: t("lag"), style: "num", cell: (it) => count(it.group?.lag) },
    ],
    whenEmpty,
  );
}

/**
 * Starts loading a lite group's lag, and returns how to draw it.
 * @param {View} view
 * @param {string} name
 * @returns {(parent: string, isOffline: boolean) => import("../dom.js").Child}
 */
export function liteLag(view, name) {
  /** @type {Loaded<Lag>} */
  const loaded = view.watch(() => get("consumer/lite", { name }), LAG_REFRESH_MS);
  return (parent, isOffline) =>
    whenLoaded(loaded, ({ lag, lagMs, backlogs, failures }) => [
      incomplete(failures),
      isOffline && lag > 0 && notice("warn", t("finding.noConsumers")),
      stats([
        [t("liteLag"), count(failures.length ? null : lag)],
        [t("lagTime"), duration(failures.length ? null : lagMs)],
        [t("parentTopic"), link(href(["topics", parent]), parent)],
      ]),
      card(
        t("largestBacklogs"),
        table(
          backlogs,
          [
            {
              title: t("liteTopic"),
              style: "mono.grow",
              cell: (it) => link(href(["topics", parent], { prefix: it.name }), it.name),
            },
            { title: t("brokerGroup"), cell: (it) => it.broker },
            { title: t("lag"), style: "num", cell: (it) => count(it.lag) },
            { title: t("lagTime"), style: "num", cell: (it) => duration(it.lagMs) },
          ],
          t("noBacklogs"),
        ),
      ),
    ]);
}
