import { get, post } from "../api.js";
import { checkbox, choice, confirmByName, field, openDialog, toast } from "../dialog.js";
import { h } from "../dom.js";
import { count, rate, text, time } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import {
  button,
  card,
  heading,
  incomplete,
  link,
  stats,
  sum,
  table,
  whenLoaded,
} from "../widgets.js";
import { topicArchiveCard } from "./archive.js";
import { liteTopicsCard } from "./lite.js";

/** @typedef {import("../view.js").View} View */
/** @typedef {import("../api.js").Failure} Failure */
/**
 * @typedef {object} Config
 * @property {number} readQueueNums
 * @property {number} writeQueueNums
 * @property {number} perm
 * @property {Record<string, string>} attributes
 */
/**
 * @typedef {object} Queue
 * @property {string} broker
 * @property {number} queueId
 * @property {string} minOffset
 * @property {string} maxOffset
 * @property {number} messages
 * @property {?number} lastTimestamp
 */
/**
 * @typedef {object} Topic
 * @property {Array<{config: Config, putTps: ?number}>} brokers
 * @property {Queue[]} queues
 * @property {string[]} consumers
 * @property {Failure[]} failures
 */
/**
 * @typedef {object} Producer
 * @property {string} address
 * @property {?string} clientId
 * @property {?string[]} groups
 * @property {number} lastTimestamp
 */

const INHERIT = 1;

/** @returns {Array<[string, string]>} */
function permissions() {
  return [
    ["6", t("readWrite")],
    ["4", t("readOnly")],
    ["2", t("writeOnly")],
    ["0", t("none")],
  ];
}

/**
 * Each distinct window, as broker groups may differ.
 * @param {Config[]} configs
 */
function dedupWindows(configs) {
  const seconds = new Set(configs.map((it) => Number(it.attributes["dedup.window"] ?? 0)));
  return [...seconds].map((it) => (it > 0 ? `${count(it)} s` : t("none"))).join(" / ");
}

/**
 * The retention time that is enforced, or an empty string.
 * @param {Config} config
 */
function retention({ attributes }) {
  const value = attributes["reserve.enforced"] ? (attributes["reserve.time"] ?? "") : "";
  return value === "-1" ? "" : value.replace(/\d$/, "$& h");
}

/** @param {Config} config */
function isParent({ attributes }) {
  return attributes["message.type"] === "LITE";
}

/** @type {import("../view.js").Page} */
export function topicPage(view) {
  const name = view.path[1];
  /** @type {import("../view.js").Loaded<Topic>} */
  const topic = view.watch(() => get("topic", { name }), 3000);
  /** @type {import("../view.js").Loaded<{producers: Producer[], failures: Failure[]}>} */
  const producers = view.watch(() => get("topic/producers", { name }));
  const archive = view.watch(() => get("cluster/archive", { topic: name }), 30_000);
  const lacks = view.rights({ topic: name });
  /** @type {ReturnType<typeof liteTopicsCard> | undefined} */
  let liteTopics;
  /** @param {Topic} data */
  const actions = (data) => [
    h("a.button", { href: href(["messages"], { topic: name }) }, t("browseMessages")),
    !view.session.readOnly && [
      button(
        t("edit"),
        () => edit(view, name, data.brokers[0].config),
        "",
        lacks("topic", "Create"),
      ),
      button(t("purge"), () => purge(view, name), "danger", lacks("topic", "Delete")),
      button(t("delete"), () => remove(name, data), "danger", lacks("topic", "Delete")),
      button(t("sendMessage"), () => send(view, name), "primary", lacks("topic", "Pub")),
    ],
  ];
  const senders = () =>
    whenLoaded(producers, (data) => [
      incomplete(data.failures),
      table(
        data.producers,
        [
          { title: t("producerGroup"), cell: (it) => text(it.groups?.join(", ")) },
          { title: t("client"), style: "mono.grow", cell: (it) => it.clientId ?? it.address },
          { title: t("lastMessage"), style: "num", cell: (it) => time(it.lastTimestamp) },
        ],
        t("noMessages"),
      ),
    ]);
  return () => [
    heading(name, {
      parent: [t("topics"), href(["topics"])],
      actions: topic.data && actions(topic.data),
    }),
    whenLoaded(topic, ({ brokers, queues, consumers, failures }) => [
      incomplete(failures),
      stats([
        [t("messages"), count(failures.length ? null : sum(queues, (it) => it.messages))],
        [t("storedLastMinute"), rate(failures.length ? null : sum(brokers, (it) => it.putTps))],
        [t("messageType"), brokers[0].config.attributes["message.type"] ?? t("anyType")],
        [t("dedupWindow"), dedupWindows(brokers.map((it) => it.config))],
        [
          t("retention"),
          [...new Set(brokers.map((it) => retention(it.config) || t("asTheLog")))].join(" / "),
        ],
        [t("permission"), new Map(permissions()).get(String(brokers[0].config.perm & 6))],
      ]),
      isParent(brokers[0].config) && (liteTopics ??= liteTopicsCard(view, name))(),
      h(
        "div.columns",
        {},
        card(
          t("consumerGroups"),
          table(
            consumers,
            [{ title: t("name"), cell: (it) => link(href(["consumers", it]), it) }],
            t("noSubscribers"),
          ),
        ),
        card(t("recentProducers"), senders()),
      ),
      topicArchiveCard(archive.data?.groups),
      card(
        t("queues"),
        table(
          queues,
          [
            { title: t("brokerGroup"), cell: (it) => it.broker },
            { title: t("queue"), style: "num", cell: (it) => it.queueId },
            { title: t("minOffset"), style: "num", cell: (it) => count(it.minOffset) },
            { title: t("maxOffset"), style: "num", cell: (it) => count(it.maxOffset) },
            { title: t("messages"), style: "num", cell: (it) => count(it.messages) },
            { title: t("lastMessage"), style: "num", cell: (it) => time(it.lastTimestamp) },
          ],
          t("noQueues"),
        ),
      ),
    ]),
  ];
}

/**
 * @param {View} view
 * @param {string} name
 * @param {Config} config
 */
function edit(view, name, config) {
  const number = { type: "number", min: 0, required: true };
  const isTraced = config.attributes["trace.grpc"] === "true";
  const isFifo = config.attributes["message.type"] === "FIFO";
  const hint = isFifo ? t("resizeHint") : isParent(config) ? t("liteQueuesHint") : undefined;
  const expiration = config.attributes["lite.topic.expiration"]?.replace(/^(-1|0)$/, "") ?? "";
  const minutes = { type: "number", min: 1, value: expiration };
  openDialog({
    title: t("editTopic"),
    content: [
      field(t("writeQueues"), "write", { ...number, value: config.writeQueueNums }, hint),
      field(
        t("readQueues"),
        "read",
        { ...number, value: config.readQueueNums },
        t("readQueuesHint"),
      ),
      choice(t("permission"), "perm", permissions(), String(config.perm & 6)),
      field(t("retention"), "keep", { value: retention(config) }, t("retentionHint")),
      isParent(config) && field(t("liteExpiration"), "expires", minutes, t("liteExpirationHint")),
      checkbox(t("traceGrpc"), { name: "trace", checked: isTraced }),
    ],
    action: t("save"),
    async submit({ read, write, perm, keep, trace, expires = expiration }) {
      toast(
        t("saved"),
        await post("topic/update", {
          name,
          readQueueNums: Number(read),
          writeQueueNums: Number(write),
          perm: Number(perm) | (config.perm & INHERIT),
          reserveTime: keep === retention(config) ? undefined : keep,
          liteExpiration: expires === expiration ? undefined : Number(expires || -1),
          trace: !!trace === isTraced ? undefined : !!trace,
        }),
      );
      view.reload();
    },
  });
}

/**
 * @param {string} name
 * @param {Topic} topic
 */
function remove(name, { queues, consumers }) {
  const messages = count(sum(queues, (it) => it.messages));
  const effect = t("deleteTopicEffect", name, messages, count(consumers.length));
  confirmByName({ title: t("deleteTopic"), action: t("delete"), name, effect }, async () => {
    toast(t("topicDeleted"), await post("topic/delete", { name }));
    location.hash = href(["topics"]);
  });
}

/**
 * @param {View} view
 * @param {string} name
 */
export function purge(view, name) {
  const effect = t("purgeEffect", name);
  confirmByName({ title: t("purge"), action: t("purge"), name, effect }, async () => {
    toast(t("purged"), await post("topic/purge", { name }));
    view.reload();
  });
}

/**
 * Lines of `name=value`.
 * @param {string} lines
 */
function parseProperties(lines) {
  const properties = new Map();
  for (const line of lines.split("\n").filter((it) => it.trim())) {
    const [, name, value] = /^\s*([^=\s][^=]*?)\s*=\s*(\S.*?)\s*$/.exec(line) ?? [];
    if (!name || properties.has(name)) throw t("badProperty", line);
    properties.set(name, value);
  }
  return Object.fromEntries(properties);
}

/**
 * @param {View} view
 * @param {string} topic
 */
function send(view, topic) {
  openDialog({
    title: t("sendMessage"),
    content: [
      field(t("body"), "body", { rows: 6, required: true, spellcheck: "false" }),
      h("div.columns", {}, field(t("tag"), "tag"), field(t("keys"), "keys", {}, t("keysHint"))),
      field(t("properties"), "properties", { rows: 2, spellcheck: "false" }, t("propertiesHint")),
      field(t("delaySeconds"), "delay", { type: "number", min: 0 }),
    ],
    action: t("send"),
    async submit({ body, tag, keys, delay, properties }) {
      const sent = await post("topic/send", {
        topic,
        body,
        tag,
        keys,
        delaySeconds: Number(delay),
        properties: parseProperties(properties),
      });
      toast([
        `${t("sent")} `,
        link(href(["messages"], { topic, key: sent.offsetMsgId }), sent.msgId),
      ]);
      view.reload();
    },
  });
}
