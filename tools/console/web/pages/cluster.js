import { get, post } from "../api.js";
import { chart } from "../chart.js";
import { choice, openDialog, toast } from "../dialog.js";
import { h, inputOf } from "../dom.js";
import { translated } from "../findings.js";
import { count, duration, rate, time } from "../format.js";
import { t } from "../texts.js";
import {
  badge,
  button,
  card,
  empty,
  heading,
  notice,
  stats,
  sum,
  table,
  whenLoaded,
} from "../widgets.js";
import { archiveCard } from "./archive.js";
import { linksCard } from "./links.js";
import { adoptionsCard } from "./adoptions.js";
import { regionsCard, standbysOf } from "./regions.js";
import { scalingActions, scalingCard } from "./scaling.js";

/**
 * @typedef {object} Member
 * @property {number} id
 * @property {string} address
 * @property {string} role
 * @property {boolean} answers
 * @property {boolean} recovering
 * @property {number} [lastIndex]
 * @property {number} [committedIndex]
 * @property {number} [appliedIndex]
 * @property {number} [lagEntries]
 * @property {?number} diskRatio
 * @property {?string} trouble
 */
/**
 * @typedef {object} Change
 * @property {number} timestamp
 * @property {"leads" | "elected" | "noLeader" | "down" | "up"} change
 * @property {?number} member
 * @property {?number} term
 */
/**
 * @typedef {object} Group
 * @property {string} name
 * @property {?string} error
 * @property {?number} leader
 * @property {?number} term
 * @property {Member[]} members
 * @property {?number} inTps
 * @property {?number} outTps
 * @property {?number} eventLoopBusyPercent
 * @property {Change[]} events
 */
/**
 * @typedef {{timestamp: number, groups: Record<string, import("../chart.js").Sample[]>}}
 *   History
 */

const PERIODS = [60, 300, 900, 3600];
const DISK_HIGH = 0.85;
const EVENTS_SHOWN = 12;
const EVENT_TONES = { leads: "info", elected: "good", noLeader: "bad", down: "bad", up: "info" };

/** @type {import("../view.js").Page} */
export function clusterPage(view) {
  const seconds = () => PERIODS.find((it) => it === Number(view.params.seconds)) ?? PERIODS[0];
  let health = "";
  /** @type {import("../view.js").Loaded<{nameserverError: ?string, groups: Group[]}>} */
  const status = view.watch(async () => {
    const data = await get("cluster");
    const now = data.groups.map((/** @type {Group} */ it) => it.events[0]?.timestamp).join();
    if (health && now !== health) doctor.reload();
    health = now;
    return data;
  }, 200);
  /** @type {import("../view.js").Loaded<History>} */
  const history = view.watch(() => get("cluster/history", { seconds: seconds() }), 1000);
  const doctor = view.watch(() => get("cluster/doctor"), 30_000);
  const links = view.watch(() => get("cluster/links"), 2000);
  const adoptions = view.watch(() => get("cluster/adoptions"), 2000);
  const regions = view.watch(() => get("cluster/regions"), 2000);
  const scaling = view.watch(() => get("cluster/scaling"), 5000);
  const archive = view.watch(() => get("cluster/archive"), 5000);
  const lacks = view.rights();
  const names = () => status.data?.groups.map((it) => it.name) ?? [];
  const onchange = (/** @type {Event} */ event) => view.update({ seconds: inputOf(event).value });
  const option = (/** @type {number} */ value) =>
    h("option", { value, selected: value === seconds() }, t("last", duration(value * 1000)));

  return () => [
    heading(t("cluster"), {
      actions: [
        !view.session.readOnly && scalingActions(names(), lacks),
        h("select", { "aria-label": t("period"), onchange }, PERIODS.map(option)),
      ],
    }),
    whenLoaded(status, ({ nameserverError, groups }) => [
      nameserverError && notice("bad", t("nameserverUnreachable"), [nameserverError]),
      groups.length > 0 ? totals(groups) : !nameserverError && card(null, empty(t("noBrokers"))),
      h(
        "div.stack",
        {},
        groups.map((it) => {
          const standbys = standbysOf(regions.data?.groups, it.name);
          return groupCard(view, it, standbys, history.data, seconds(), lacks("cluster", "Update"));
        }),
      ),
      scalingCard(scaling.data?.groups),
      regionsCard(regions.data?.groups),
      linksCard(links.data?.links),
      adoptionsCard(adoptions.data?.adoptions),
      archiveCard(archive.data?.groups),
      h(
        "div.columns",
        {},
        card(t("elections"), timeline(groups)),
        card(t("doctor"), whenLoaded(doctor, findings)),
      ),
    ]),
  ];
}

/** @param {Group[]} groups */
function totals(groups) {
  const led = groups.filter((it) => it.leader !== null).length;
  const members = groups.flatMap((it) => it.members);
  const up = members.filter((it) => it.answers).length;
  return stats([
    [t("groupsWithLeader"), `${led} / ${groups.length}`, led < groups.length && "bad"],
    [
      t("membersUp"),
      members.length ? `${up} / ${members.length}` : "–",
      up < members.length && "bad",
    ],
    [t("stored"), rate(sum(groups, (it) => it.inTps))],
    [t("delivered"), rate(sum(groups, (it) => it.outTps))],
  ]);
}

/**
 * @param {import("../view.js").View} view
 * @param {Group} group
 * @param {number[]} standbys
 * @param {History | undefined} history
 * @param {number} seconds
 * @param {boolean} isDenied
 */
function groupCard(view, group, standbys, history, seconds, isDenied) {
  const isLed = group.leader !== null;
  const isFixed = !isLed || isDenied;
  const title = [
    group.name,
    isLed ? badge(t("ledBy", `n${group.leader}`), "good") : badge(t("noLeader"), "bad"),
    group.term !== null && badge(t("term", group.term)),
    !!group.eventLoopBusyPercent && badge(t("loopBusy", group.eventLoopBusyPercent)),
  ];
  const actions = !view.session.readOnly && [
    button(t("transferLeader"), () => transfer(group), "small", isFixed),
    view.session.canKill && button(t("killLeader"), () => kill(group), "small.danger", isFixed),
  ];
  /**
   * @param {import("../texts.js").Key} title
   * @param {(member: Member) => number | undefined} value
   * @returns {import("../widgets.js").Column<Member>}
   */
  const figure = (title, value) => ({
    title: t(title),
    style: "num",
    cell: (it) => count(it.answers ? value(it) : null),
  });
  const members = table(
    group.members,
    [
      { title: t("member"), cell: (it) => h("strong", {}, `n${it.id}`) },
      { title: t("role"), cell: (it) => role(it, standbys.includes(it.id)) },
      { title: t("raftAddress"), style: "mono", cell: (it) => it.address },
      figure("appended", (it) => it.lastIndex),
      figure("committed", (it) => it.committedIndex),
      figure("applied", (it) => it.appliedIndex),
      figure("lagEntries", (it) => it.lagEntries),
      { title: t("disk"), style: "num", cell: (it) => disk(it.diskRatio) },
    ],
    t("membersUnknown"),
  );
  const legend = h(
    "div.legend",
    {},
    h("span.in", {}, `${t("stored")} `, h("strong", {}, rate(group.inTps))),
    h("span.out", {}, `${t("delivered")} `, h("strong", {}, rate(group.outTps))),
    h("span.mark", {}, t("election")),
  );
  const elections = group.events.filter((it) => it.change === "elected").map((it) => it.timestamp);
  const now = history?.timestamp ?? Date.now();
  const samples = new Map(Object.entries(history?.groups ?? {})).get(group.name) ?? [];
  return card(
    title,
    [
      group.error && notice("bad", t("groupUnreachable", group.name), [group.error]),
      group.members.map(trouble),
      members,
      h("div.padded", {}, legend, chart(samples, [now - seconds * 1000, now], elections)),
    ],
    actions,
  );
}

/** @param {Member} member */
function trouble({ id, recovering, trouble }) {
  return trouble && notice(recovering ? "warn" : "bad", t("memberImpaired", `n${id}`), [trouble]);
}

/**
 * @param {Member} member
 * @param {boolean} isStandby
 */
function role({ answers, recovering, role, trouble }, isStandby) {
  if (trouble && !recovering) return badge(t("impaired"), "bad");
  if (!answers) return badge(t("unreachable"), "bad");
  if (role === "leader") return badge(t("leader"), "good");
  if (recovering) return badge(t("catchingUp"), "warn");
  if (isStandby) return badge(t("standby"), "info");
  return badge(t(role === "learner" ? "learner" : "follower"), "info");
}

/** @param {?number} ratio */
function disk(ratio) {
  if (ratio === null) return count(null);
  const bar = h(
    "svg.bar",
    { viewBox: "0 0 100 10", "aria-hidden": "true" },
    h(ratio > DISK_HIGH ? "rect.bad" : "rect", { width: Math.round(ratio * 100), height: 10 }),
  );
  return [bar, `${Math.round(ratio * 100)} %`];
}

/** @param {Group[]} groups */
function timeline(groups) {
  const all = groups.flatMap(({ name, events }) => events.map((event) => ({ name, ...event })));
  const newest = all.sort((a, b) => b.timestamp - a.timestamp).slice(0, EVENTS_SHOWN);
  if (newest.length === 0) return empty(t("noElections"));
  return h(
    "ol.timeline",
    {},
    newest.map(({ name, timestamp, change, member, term }) =>
      h(
        `li.${EVENT_TONES[change]}`,
        {},
        h("span", {}, t(`event.${change}`, name, `n${member}`, term ?? "")),
        h("time", { title: time(timestamp) }, time(timestamp).slice(11)),
      ),
    ),
  );
}

/** @param {{findings: Array<import("../findings.js").Finding>}} report */
function findings({ findings }) {
  if (findings.length === 0) return notice("good", t("noFindings"));
  return findings.map(translated).map(([problem, remedy]) => notice("warn", problem, [remedy]));
}

/** @param {Group} group */
function transfer(group) {
  const others = group.members.filter((it) => it.answers && it.role === "voter");
  /** @type {Array<[string, string]>} */
  const options = others.map((it) => [String(it.id), `n${it.id} (${it.address})`]);
  openDialog({
    title: t("transferLeader"),
    content: [
      h("p", {}, t("transferHint", group.name)),
      choice(t("newLeader"), "member", [["", t("mostUpToDate")], ...options]),
    ],
    action: t("transfer"),
    async submit({ member }) {
      const target = { broker: group.name, member: member ? Number(member) : null };
      toast(t("transferred"), await post("cluster/transfer-leader", target));
    },
  });
}

/** @param {Group} group */
function kill(group) {
  openDialog({
    title: t("killLeader"),
    content: h("p", {}, t("killHint", `n${group.leader}`, group.name)),
    action: t("kill"),
    danger: true,
    async submit() {
      const { member } = await post("cluster/kill-leader", { broker: group.name });
      toast(t("killed", `n${member}`));
    },
  });
}
