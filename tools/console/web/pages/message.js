// One message: its body, its properties, and what has happened to it.

import { get } from "../api.js";
import { h } from "../dom.js";
import { translated, verdicts } from "../findings.js";
import { bytes, count, duration, text, time } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import {
  badge,
  card,
  empty,
  facts,
  heading,
  incomplete,
  link,
  notice,
  table,
  whenLoaded,
} from "../widgets.js";

/**
 * @typedef {import("../api.js").Summary & {offsetMsgId: string, bornTimestamp: number,
 *   properties: Record<string, string>, compressed: boolean, bodyBase64: string}} Message
 */
/**
 * @typedef {import("../findings.js").Finding & {consumerGroup: ?string, state: "pending" | "queued"
 *   | "in_flight" | "retrying" | "dead_letter" | "filtered" | "skipped" | "passed" | "not_found"
 *   | "unknown"}} State
 */
/**
 * @typedef {{time: number, consumerGroup: ?string, kind: "prepared" | "scheduled" | "stored"
 *   | "failed" | "retried" | "dead_letter" | "resent"}} Happening
 */
/**
 * @typedef {import("../findings.js").Diagnosis & {messages: Array<{brokerName: string,
 *   position: ?string, states: State[], events: Happening[]}>}} Diagnosed
 */
/**
 * @typedef {{type: string, group: string, clientHost: string, timestamp: number, costTime: number,
 *   status: string}} Trace
 */
/** @typedef {{traces: ?Trace[], failures: import("../api.js").Failure[]}} Traced */

/** More would freeze the page. The download has everything. */
const SHOWN_BYTES = 256 * 1024;
const INTERNAL = /^(%RETRY%|%DLQ%|rmq_sys_|RMQ_SYS_TRANS|SCHEDULE_TOPIC_XXXX$|TRANS_CHECK_)/;
const INDENTS_MAX = 40;
const FORMATS = /** @type {const} */ (["text", "json", "hex"]);

/** @type {import("../view.js").Page} */
export function messagePage(view) {
  const [, broker, position] = view.path;
  /** @type {Promise<Message>} */
  const loading = get("message", { broker, position });
  const message = view.watch(async () => {
    const data = await loading;
    const body = Uint8Array.from(atob(data.bodyBase64), (it) => it.charCodeAt(0));
    return { ...data, body };
  });
  /** @type {import("../view.js").Loaded<Traced>} */
  const traced = view.watch(() => get("message/trace", { broker, position }));
  /** @type {import("../view.js").Loaded<Diagnosed>} */
  const diagnosed = view.watch(async () => {
    const { topic, originTopic, properties, msgId: key } = await loading;
    // A retry, a dead letter or a waiting copy has the course of its original.
    const real = INTERNAL.test(topic) ? (originTopic ?? properties.REAL_TOPIC) : null;
    return get("message/diagnosis", { topic: real ?? topic, key });
  });
  const course = () => {
    const all = diagnosed.data?.messages ?? [];
    return all.find((it) => it.brokerName === broker && it.position === position) ?? all[0];
  };
  const topic = () => message.data?.properties.REAL_TOPIC ?? message.data?.topic;
  return () => [
    heading(message.data?.msgId ?? t("message"), {
      parent: [t("messages"), href(["messages"], { topic: topic() })],
    }),
    whenLoaded(message, (data) => [
      bodyCard(view, data),
      h(
        "div.columns",
        {},
        card(t("details"), details(data)),
        card(t("properties"), facts(Object.entries(data.properties))),
      ),
      whenLoaded(diagnosed, (all) => [
        h("div.stack", {}, verdicts(all)),
        card(t("consumedBy"), stateTable(course()?.states ?? [])),
      ]),
      whenLoaded(traced, ({ traces, failures }) => [
        incomplete(failures),
        card(t("timeline"), timeline(course()?.events ?? [], traces ?? [])),
      ]),
    ]),
  ];
}

/**
 * @param {import("../view.js").View} view
 * @param {Message & {body: Uint8Array<ArrayBuffer>}} message
 */
function bodyCard(view, { body, preview, compressed, offsetMsgId }) {
  const start = body.subarray(0, SHOWN_BYTES);
  const plain = new TextDecoder().decode(start);
  const json = indentJson(plain);
  const fitting = preview === null ? "hex" : json ? "json" : "text";
  const format = FORMATS.find((it) => it === view.params.as) ?? fitting;
  const shown = format === "hex" ? hexDump(start) : format === "json" ? json : plain;
  const choices = FORMATS.map((as) => {
    const onclick = () => view.update({ as });
    return h("button.small", { "aria-pressed": String(as === format), onclick }, t(`format.${as}`));
  });
  const onclick = () => download(new Blob([body]), `${offsetMsgId}.bin`);
  return card(
    [t("body"), badge(bytes(body.length))],
    [
      compressed && notice("warn", t("stillCompressed")),
      body.length > SHOWN_BYTES && notice("info", t("bodyCut", bytes(SHOWN_BYTES))),
      shown === null ? notice("plain", t("notJson")) : h("pre", { tabindex: 0 }, shown),
    ],
    [h("div.segments", {}, choices), h("button.small", { onclick }, t("download"))],
  );
}

/**
 * @param {Blob} content
 * @param {string} name
 */
export function download(content, name) {
  const url = URL.createObjectURL(content);
  /** @type {HTMLElement} */ (h("a", { href: url, download: name })).click();
  URL.revokeObjectURL(url);
}

/**
 * Changes only whitespace. Parsing and printing would round 64-bit IDs and drop repeated keys.
 * @param {string} source
 */
function indentJson(source) {
  try {
    JSON.parse(source);
  } catch {
    return null;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, INDENTS_MAX))}`;
  return source.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|\s+|[{}[\],:]/g, (token) => {
    if (token === "{" || token === "[") return (depth++, token + newLine());
    if (token === "}" || token === "]") return (depth--, newLine() + token);
    if (token === ",") return token + newLine();
    return token === ":" ? ": " : token.trim();
  });
}

/** @param {Uint8Array} content */
function hexDump(content) {
  const lines = [];
  for (let at = 0; at < content.length; at += 16) {
    const row = [...content.subarray(at, at + 16)];
    const hex = row.map((it) => it.toString(16).padStart(2, "0")).join(" ");
    const ascii = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex.padEnd(47)}  ${ascii}`);
  }
  return lines.join("\n");
}

/** @param {Message} message */
function details(message) {
  return facts([
    [t("topic"), link(href(["topics", message.topic]), message.topic)],
    [t("queue"), `${message.broker} / ${message.queueId}`],
    [t("offset"), count(message.queueOffset)],
    [t("offsetMessageId"), h("span.mono", {}, message.offsetMsgId)],
    [t("storeTime"), time(message.storeTimestamp)],
    [t("bornTime"), time(message.bornTimestamp)],
    [t("producer"), message.bornHost],
    [t("retries"), count(message.reconsumeTimes)],
  ]);
}

/** @param {State[]} states */
function stateTable(states) {
  /** @param {State} it */
  const group = ({ consumerGroup: name }) => (name ? link(href(["consumers", name]), name) : "");
  /** @param {State} it */
  const state = (it) => badge(t(`state.${it.state}`), it.state === "dead_letter" ? "bad" : "plain");
  /** @param {State} it */
  const why = (it) => translated(it).map((line, nth) => h(nth ? "p.muted" : "p", {}, line));
  return table(
    states,
    [
      { title: t("consumerGroup"), cell: group },
      { title: t("state"), cell: state },
      { title: t("details"), style: "wrap", cell: why },
    ],
    t("noSubscribers"),
  );
}

/**
 * What the brokers have stored and what clients have traced, in the order of time.
 * @param {Happening[]} events
 * @param {Trace[]} traces
 */
function timeline(events, traces) {
  /** @param {Trace} trace */
  const step = ({ type, status }) => {
    if (status === "delivered") return badge(t("delivered"), "info");
    if (status !== "success")
      return badge(t(type === "Pub" ? "sendFailed" : "consumeFailed"), "bad");
    return badge(t(type === "Pub" ? "sent" : "consumed"), "good");
  };
  const rows = [
    ...events.map((it) => {
      const what = badge(t(`event.${it.kind}`), it.kind === "dead_letter" ? "bad" : "plain");
      return { at: it.time, what, who: it.consumerGroup ?? "", took: null };
    }),
    ...traces.map((it) => {
      const who = `${text(it.group)} (${it.clientHost})`;
      return { at: it.timestamp || null, what: step(it), who, took: it.costTime };
    }),
  ].sort((a, b) => (a.at ?? Infinity) - (b.at ?? Infinity));
  return [
    table(
      rows,
      [
        { title: t("time"), cell: (it) => time(it.at) },
        { title: t("state"), cell: (it) => it.what },
        { title: t("client"), style: "grow", cell: (it) => it.who },
        { title: t("took"), style: "num", cell: (it) => duration(it.took) },
      ],
      "",
    ),
    traces.length === 0 && empty(t("noTrace")),
  ];
}
