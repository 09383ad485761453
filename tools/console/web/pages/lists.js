// The lists of topics, consumer groups, and groups with dead letters.

import { get, post } from "../api.js";
import { checkbox, choice, field, openDialog, toast } from "../dialog.js";
import { inputOf } from "../dom.js";
import { count, duration, rate } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import { badge, button, heading, link, pagedList } from "../widgets.js";

/** @typedef {import("../view.js").View} View */
/**
 * @template Row
 * @typedef {import("../view.js").Loaded<import("../api.js").List<Row>>} LoadedList
 */
/**
 * @typedef {object} Topic
 * @property {string} name
 * @property {string} [messageType]
 * @property {boolean} internal
 * @property {number} queues
 * @property {number} messages
 * @property {number} putTps
 */
/**
 * @typedef {object} Group
 * @property {string} name
 * @property {number} consumers
 * @property {number} lag
 * @property {?number} lagMs
 * @property {number} consumeTps
 * @property {number} deadLetters
 */

const REFRESH_MS = 5000;
const MESSAGE_TYPES = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "LITE"];

/**
 * @param {View} view
 * @param {string} route
 */
export function watchList(view, route) {
  return view.watch(() => {
    const { search, sort, page, internal } = view.params;
    return get(route, { search, sort, page, internal });
  }, REFRESH_MS);
}

/** @type {import("../view.js").Page} */
export function topicsPage(view) {
  /** @type {LoadedList<Topic>} */
  const list = watchList(view, "topics");
  const lacks = view.rights();
  const onchange = (/** @type {Event} */ event) =>
    view.update({ internal: inputOf(event).checked ? "true" : "", page: "" });
  /** @param {Topic} topic */
  const type = ({ internal, messageType }) =>
    internal
      ? badge(t("internal"))
      : badge(messageType ?? t("anyType"), messageType ? "info" : "plain");
  return () => [
    heading(t("topics"), {
      actions:
        !view.session.readOnly &&
        button(t("createTopic"), () => create(view), "primary", lacks("topic", "Create")),
    }),
    pagedList(
      view,
      list,
      [
        { title: t("topic"), sort: "name", cell: (it) => link(href(["topics", it.name]), it.name) },
        { title: t("messageType"), cell: type },
        { title: t("queues"), sort: "queues", style: "num", cell: (it) => count(it.queues) },
        { title: t("messages"), sort: "messages", style: "num", cell: (it) => count(it.messages) },
        {
          title: t("storedLastMinute"),
          sort: "putTps",
          style: "num",
          cell: (it) => rate(it.putTps),
        },
      ],
      t(lacks("cluster", "List") ? "nothingVisible" : "noTopics"),
      checkbox(t("showInternal"), { checked: !!view.params.internal, onchange }),
    ),
  ];
}

/** @type {(value: string) => [string, string]} */
const same = (value) => [value, value];

/** @param {View} view */
function createGroup(view) {
  openDialog({
    title: t("createGroup"),
    content: [
      field(t("name"), "name", { required: true }),
      choice(t("cluster"), "cluster", view.clusters.map(same)),
      field(t("retryMaxTimes"), "retries", { type: "number", min: 0, value: 16, required: true }),
      checkbox(t("consumeMessageOrderly"), { name: "orderly" }),
      field(t("parentTopic"), "parentTopic", {}, t("parentTopicHint")),
      checkbox(t("exclusive"), { name: "exclusive" }),
    ],
    action: t("create"),
    async submit({ name, cluster, retries, orderly, parentTopic, exclusive }) {
      const settings = {
        retryMaxTimes: Number(retries),
        consumeMessageOrderly: !!orderly,
        parentTopic,
        exclusive: !!exclusive,
      };
      toast(t("groupCreated"), await post("consumer/create", { name, cluster, ...settings }));
      location.hash = href(["consumers", name.trim()]);
    },
  });
}

/** @param {View} view */
function create(view) {
  openDialog({
    title: t("createTopic"),
    content: [
      field(t("name"), "name", { required: true }),
      choice(t("cluster"), "cluster", view.clusters.map(same)),
      field(t("queuesPerGroup"), "queues", { type: "number", min: 1, value: 8, required: true }),
      choice(t("messageType"), "messageType", [["", t("anyType")], ...MESSAGE_TYPES.map(same)]),
    ],
    action: t("create"),
    async submit(values) {
      const done = await post("topic/create", { ...values, queues: Number(values.queues) });
      toast(t("topicCreated"), done);
      location.hash = href(["topics", values.name.trim()]);
    },
  });
}

/**
 * @param {string} section
 * @returns {Array<import("../widgets.js").Column<Group>>}
 */
function groupColumns(section) {
  /** @param {Group} group */
  const online = ({ consumers, lag }) =>
    consumers
      ? badge(t("online", count(consumers)), "good")
      : badge(t("offline"), lag ? "warn" : "plain");
  return [
    {
      title: t("consumerGroup"),
      sort: "name",
      cell: (it) => link(href([section, it.name]), it.name),
    },
    { title: t("clients"), sort: "consumers", cell: online },
  ];
}

/** @returns {import("../widgets.js").Column<Group>} */
function deadLettersColumn() {
  /** @param {Group} group */
  const cell = ({ name, deadLetters }) =>
    deadLetters ? link(href(["dead-letters", name]), count(deadLetters)) : count(0);
  return { title: t("deadLetters"), sort: "deadLetters", style: "num", cell };
}

/** @type {import("../view.js").Page} */
export function consumersPage(view) {
  /** @type {LoadedList<Group>} */
  const list = watchList(view, "consumers");
  const lacks = view.rights();
  return () => [
    heading(t("consumers"), {
      actions:
        !view.session.readOnly &&
        button(t("createGroup"), () => createGroup(view), "primary", lacks("group", "Create")),
    }),
    pagedList(
      view,
      list,
      [
        ...groupColumns("consumers"),
        { title: t("lag"), sort: "lag", style: "num", cell: (it) => count(it.lag) },
        { title: t("lagTime"), sort: "lagMs", style: "num", cell: (it) => duration(it.lagMs) },
        {
          title: t("deliveredLastMinute"),
          sort: "consumeTps",
          style: "num",
          cell: (it) => rate(it.consumeTps),
        },
        deadLettersColumn(),
      ],
      t(lacks("cluster", "List") ? "nothingVisible" : "noGroups"),
    ),
  ];
}

/** @type {import("../view.js").Page} */
export function deadLetterGroupsPage(view) {
  /** @type {LoadedList<Group>} */
  const list = watchList(view, "dead-letters");
  return () => [
    heading(t("deadLetters")),
    pagedList(
      view,
      list,
      [...groupColumns("dead-letters"), deadLettersColumn()],
      t("noDeadLetters"),
    ),
  ];
}
