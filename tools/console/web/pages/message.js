// One message: its body, its properties, and who has consumed it.

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes, count, duration, text, time } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import {
  badge,
  card,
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
/** @typedef {{group: string, trackType: string, offsetPast: ?boolean}} Track */
/**
 * @typedef {{type: string, group: string, clientHost: string, timestamp: number, costTime: number,
 *   status: string}} Trace
 */
/**
 * @typedef {{consumers: ?Track[], traces: ?Trace[], failures: import("../api.js").Failure[]}}
 *   Traced
 */

/** More would freeze the page. The download has everything. */
const SHOWN_BYTES = 256 * 1024;
const INDENTS_MAX = 40;
const FORMATS = /** @type {const} */ (["text", "json", "hex"]);

/** @type {import("../view.js").Page} */
export function messagePage(view) {
  const [, broker, position] = view.path;
  const message = view.watch(async () => {
    /** @type {Message} */
    const data = await get("message", { broker, position });
    const body = Uint8Array.from(atob(data.bodyBase64), (it) => it.charCodeAt(0));
    return { ...data, body };
  });
  /** @type {import("../view.js").Loaded<Traced>} */
  const traced = view.watch(() => get("message/trace", { broker, position }));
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
      whenLoaded(traced, ({ consumers, traces, failures }) => [
        incomplete(failures),
        h(
          "div.columns",
          {},
          consumers && card(t("consumedBy"), trackTable(consumers)),
          traces && card(t("trace"), traceTable(traces)),
        ),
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

/** @param {Track[]} tracks */
function trackTable(tracks) {
  /** @param {Track} track */
  const state = ({ trackType, offsetPast }) => {
    if (trackType === "CONSUMED_BUT_FILTERED") return badge(t("filteredOut"));
    if (offsetPast === null) return badge(t("unknown"));
    return offsetPast ? badge(t("consumed"), "good") : badge(t("notConsumed"), "warn");
  };
  return table(
    tracks,
    [
      { title: t("consumerGroup"), cell: (it) => link(href(["consumers", it.group]), it.group) },
      { title: t("state"), cell: state },
    ],
    t("noSubscribers"),
  );
}

/** @param {Trace[]} traces */
function traceTable(traces) {
  /** @param {Trace} trace */
  const step = ({ type, status }) => {
    if (status === "delivered") return badge(t("delivered"), "info");
    if (status !== "success")
      return badge(t(type === "Pub" ? "sendFailed" : "consumeFailed"), "bad");
    return badge(t(type === "Pub" ? "sent" : "consumed"), "good");
  };
  return table(
    traces,
    [
      { title: t("time"), cell: (it) => time(it.timestamp || null) },
      { title: t("state"), cell: step },
      { title: t("client"), style: "grow", cell: (it) => `${text(it.group)} (${it.clientHost})` },
      { title: t("took"), style: "num", cell: (it) => duration(it.costTime) },
    ],
    t("noTrace"),
  );
}
