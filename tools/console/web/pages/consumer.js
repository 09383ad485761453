import { get, post } from "../api.js";
import { checkbox, confirmByName, field, openDialog, toast } from "../dialog.js";
import { h, patch } from "../dom.js";
import { verdicts } from "../findings.js";
import { count, duration, rate } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import {
  badge,
  button,
  card,
  facts,
  heading,
  incomplete,
  link,
  stats,
  sum,
  table,
  whenLoaded,
} from "../widgets.js";
import { liteLag } from "./lite.js";
import { resetOffsets } from "./reset.js";

/**
 * @typedef {object} Queue
 * @property {string} topic
 * @property {string} broker
 * @property {number} queueId
 * @property {string} maxOffset
 * @property {string} consumerOffset
 * @property {number} lag
 * @property {?number} lagMs
 * @property {number} inFlight
 * @property {boolean} popped
 * @property {string[]} owners
 */
/**
 * @typedef {object} Config
 * @property {boolean} consumeEnable
 * @property {boolean} consumeBroadcastEnable
 * @property {boolean} consumeMessageOrderly
 * @property {number} retryMaxTimes
 * @property {Record<string, string>} attributes
 */
/**
 * @typedef {object} Group
 * @property {Config} config
 * @property {?string} messageModel
 * @property {number} consumeTps
 * @property {Queue[]} queues
 * @property {Array<{topic: string, broker: string, ready: number, unacked: number}>} pops
 * @property {Array<{clientId: string, address: string, language: string, reports: boolean}>}
 *   clients
 * @property {Array<{topic: string, filter: string}>} subscriptions
 * @property {import("../findings.js").Diagnosis["findings"]} findings
 * @property {string[]} unchecked
 * @property {import("../api.js").Failure[]} failures
 */

const SWITCHES = /** @type {const} */ ([
  "consumeEnable",
  "consumeBroadcastEnable",
  "consumeMessageOrderly",
]);

/** @type {import("../view.js").Page} */
export function consumerPage(view) {
  const name = view.path[1];
  /** @type {import("../view.js").Loaded<Group>} */
  const group = view.watch(() => get("consumer", { name }), 3000);
  const lacks = view.rights({ group: name });
  /** @param {Group} data */
  const actions = ({ queues, config }) => {
    const topics = [...new Set(queues.map((it) => it.topic))];
    // Retry topics sort first, and are rarely what a user means.
    topics.sort((a, b) => Number(a.startsWith("%")) - Number(b.startsWith("%")));
    return [
      h("a.button", { href: href(["dead-letters", name]) }, t("deadLetters")),
      !view.session.readOnly && [
        button(t("editSettings"), () => edit(view, name, config), "", lacks("group", "Create")),
        button(t("delete"), () => remove(name), "danger", lacks("group", "Delete")),
        button(
          t("resetOffsets"),
          () => resetOffsets(view, name, topics),
          "primary",
          !topics.length || lacks("group", "Update"),
        ),
      ],
    ];
  };
  /** @type {ReturnType<typeof liteLag> | undefined} */
  let lite;
  /** @param {Group} data */
  const progress = (data) => {
    const parent = data.config.attributes["lite.bind.topic"];
    if (!parent) return [totals(data), card(t("queues"), queueTable(data))];
    lite ??= liteLag(view, name);
    return lite(parent, !data.clients.length && !data.failures.length);
  };
  return () => [
    heading(name, {
      parent: [t("consumers"), href(["consumers"])],
      actions: group.data && actions(group.data),
    }),
    whenLoaded(group, (data) => [
      incomplete(data.failures),
      h("div.stack", {}, verdicts(data)),
      progress(data),
      card(t("clients"), clientTable(name, data)),
      h(
        "div.columns",
        {},
        card(
          t("subscriptions"),
          table(
            data.subscriptions,
            [
              { title: t("topic"), cell: (it) => link(href(["topics", it.topic]), it.topic) },
              { title: t("filter"), style: "mono.grow", cell: (it) => it.filter },
            ],
            t("noClients"),
          ),
        ),
        card(t("settings"), settings(data)),
      ),
    ]),
  ];
}

/** @param {Group} group */
function totals({ queues, pops, consumeTps, failures }) {
  // One unacknowledged message holds back the offset of a POP queue, which overstates its lag.
  const pulled = queues.filter((it) => !it.popped);
  const lags = [...pulled.map((it) => it.lag), ...pops.map((it) => it.ready + it.unacked)];
  const unacked = [...pulled.map((it) => it.inFlight), ...pops.map((it) => it.unacked)];
  /** @param {?number} value */
  const ifComplete = (value) => (failures.length ? null : value);
  const oldest = queues.reduce((ms, it) => Math.max(ms, it.lagMs ?? 0), 0);
  return stats([
    [t("lag"), count(ifComplete(sum(lags, Number)))],
    [t("lagTime"), duration(ifComplete(oldest))],
    [t("unacked"), count(ifComplete(sum(unacked, Number)))],
    [t("deliveredLastMinute"), rate(ifComplete(consumeTps))],
  ]);
}

/** @param {Group} group */
function queueTable({ queues, clients }) {
  /** @param {Queue} queue */
  const owner = ({ popped, owners }) => {
    if (popped) return badge(t("sharedByPop"), "info");
    if (owners.length) return h("span.mono", {}, owners.join(", "));
    return clients.every((it) => it.reports)
      ? badge(t("noOwner"), "warn")
      : badge(t("notReported"));
  };
  return table(
    queues,
    [
      { title: t("topic"), cell: (it) => link(href(["topics", it.topic]), it.topic) },
      { title: t("queue"), cell: (it) => `${it.broker} / ${it.queueId}` },
      { title: t("owner"), style: "grow", cell: owner },
      { title: t("consumerOffset"), style: "num", cell: (it) => count(it.consumerOffset) },
      { title: t("maxOffset"), style: "num", cell: (it) => count(it.maxOffset) },
      { title: t("lag"), style: "num", cell: (it) => count(it.lag) },
      { title: t("lagTime"), style: "num", cell: (it) => duration(it.lagMs) },
    ],
    t("noOffsets"),
  );
}

/**
 * @param {string} name
 * @param {Group} group
 */
function clientTable(name, { clients }) {
  return table(
    clients,
    [
      { title: t("clientId"), style: "mono.grow", cell: (it) => it.clientId },
      { title: t("address"), style: "mono", cell: (it) => it.address },
      { title: t("clientLanguage"), cell: (it) => it.language },
      {
        title: t("stack"),
        style: "num",
        cell: (it) => button(t("show"), () => showStack(name, it.clientId), "small", !it.reports),
      },
    ],
    t("noClients"),
  );
}

/** @param {Group} group */
function settings({ config, messageModel }) {
  /** @type {Array<[string, string]>} */
  const switches = SWITCHES.map((name) => [t(name), t(config[name] ? "yes" : "no")]);
  const attributes = Object.entries(config.attributes).filter(([it]) => it.startsWith("lite."));
  return facts([
    ...switches,
    [t("retryMaxTimes"), count(config.retryMaxTimes)],
    [t("messageModel"), messageModel ?? count(null)],
    ...attributes,
  ]);
}

/**
 * @param {string} name
 * @param {string} clientId
 */
async function showStack(name, clientId) {
  const content = h("div", {}, whenLoaded({}, String));
  openDialog({ title: clientId, content });
  const loaded = await get("consumer/stack", { name, clientId }).then(
    (data) => ({ data }),
    (error) => ({ error }),
  );
  patch(
    content,
    whenLoaded(loaded, (data) => h("pre", { tabindex: 0 }, data.stack)),
  );
}

/**
 * @param {import("../view.js").View} view
 * @param {string} name
 * @param {Config} config
 */
function edit(view, name, config) {
  const retries = { type: "number", min: 0, required: true, value: config.retryMaxTimes };
  openDialog({
    title: t("editSettings"),
    content: [
      SWITCHES.map((it) => checkbox(t(it), { name: it, checked: config[it] })),
      field(t("retryMaxTimes"), "retries", retries),
    ],
    action: t("save"),
    async submit(values) {
      const switches = Object.fromEntries(SWITCHES.map((it) => [it, it in values]));
      await post("consumer/update", { name, ...switches, retryMaxTimes: Number(values.retries) });
      toast(t("saved"));
      view.reload();
    },
  });
}

/** @param {string} name */
function remove(name) {
  const effect = t("deleteGroupEffect", name);
  confirmByName({ title: t("deleteGroup"), action: t("delete"), name, effect }, async () => {
    toast(t("groupDeleted"), await post("consumer/delete", { name }));
    location.hash = href(["consumers"]);
  });
}
