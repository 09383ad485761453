// Users and their policies.

import { get, post } from "../api.js";
import { checkbox, choice, field, openDialog, toast } from "../dialog.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import {
  badge,
  button,
  card,
  heading,
  incomplete,
  link,
  notice,
  pagedList,
  stats,
  table,
  whenLoaded,
} from "../widgets.js";
import { watchList } from "./lists.js";

/** @typedef {import("../view.js").View} View */
/** @typedef {{username: string, userType: string, userStatus: string}} User */
/** @typedef {{resource: string, actions: string[], sourceIps: string[], decision: string}} Entry */
/** @typedef {{broker: string, access: string, rulesDigest: string}} BrokerAccess */
/**
 * @typedef {object} Rights
 * @property {User} user
 * @property {Array<{policyType: string, entries: Entry[]}>} policies
 * @property {import("../api.js").Failure[]} failures
 */

const ACTIONS = ["Pub", "Sub", "Create", "Update", "Delete", "Get", "List"];
const NEW_PASSWORD = { type: "password", autocomplete: "new-password" };

/** @param {User} user */
const type = ({ userType }) => t(userType === "Super" ? "superUser" : "normalUser");
/** @param {User} user */
const status = ({ userStatus }) => t(userStatus === "enable" ? "enabled" : "disabled");
/** @param {string} [chosen] */
const typeChoice = (chosen) =>
  choice(
    t("userType"),
    "userType",
    [
      ["Normal", t("normalUser")],
      ["Super", t("superUser")],
    ],
    chosen,
  );

/** @type {import("../view.js").Page} */
export function accessPage(view) {
  const canChange = mayGrant(view);
  /**
   * @type {import("../view.js").Loaded<import("../api.js").List<User> & {brokers:
   *   BrokerAccess[]}>}
   */
  const list = watchList(view, "users");
  return () => {
    const brokers = list.data?.brokers ?? [];
    const open = brokers.filter((it) => it.access !== "enforce");
    const differ = new Set(brokers.map((it) => it.rulesDigest)).size > 1;
    return [
      heading(t("access"), {
        actions: canChange() && button(t("createUser"), createUser, "primary"),
      }),
      open.length > 0 &&
        notice("warn", t("notEnforced"), [
          t("notEnforcedHint", open.map((it) => `${it.broker} (${it.access})`).join(", ")),
        ]),
      differ && notice("warn", t("rulesDiffer")),
      pagedList(
        view,
        list,
        [
          { title: t("userName"), cell: (it) => link(href(["access", it.username]), it.username) },
          {
            title: t("userType"),
            cell: (it) => badge(type(it), it.userType === "Super" ? "info" : "plain"),
          },
          {
            title: t("state"),
            cell: (it) => badge(status(it), it.userStatus === "enable" ? "good" : "bad"),
          },
        ],
        t("noUsers"),
      ),
    ];
  };
}

/** @type {import("../view.js").Page} */
export function userPage(view) {
  const name = view.path[1];
  /** @type {import("../view.js").Loaded<Rights>} */
  const rights = view.watch(() => get("user", { name }));
  const canChange = mayGrant(view);
  /** @param {Entry} entry */
  const decision = ({ decision }) =>
    decision === "Allow" ? badge(t("allow"), "good") : badge(t("deny"), "bad");
  /** @param {Rights} data */
  const actions = ({ user }) => [
    button(t("edit"), () => editUser(view, user)),
    button(t("delete"), () => deleteUser(name), "danger"),
    button(t("addPolicy"), () => addPolicy(view, name), "primary"),
  ];
  return () => [
    heading(name, {
      parent: [t("access"), href(["access"])],
      actions: canChange() && rights.data && actions(rights.data),
    }),
    whenLoaded(rights, ({ user, policies, failures }) => {
      const entries = policies.flatMap(({ policyType, entries }) =>
        entries.map((entry) => ({ policyType, ...entry })),
      );
      return [
        incomplete(failures),
        stats([
          [t("userType"), type(user)],
          [t("state"), status(user), user.userStatus !== "enable" && "bad"],
          [t("policies"), count(entries.length)],
        ]),
        card(
          t("policies"),
          table(
            entries,
            [
              { title: t("resource"), style: "mono", cell: (it) => it.resource },
              { title: t("actions"), cell: (it) => it.actions.map((action) => badge(action)) },
              { title: t("sourceIps"), cell: (it) => it.sourceIps.join(", ") || t("anywhere") },
              { title: t("decision"), cell: decision },
              canChange() && {
                title: t("remove"),
                style: "num",
                // `deleteAcl` removes only custom entries.
                cell: (it) =>
                  it.policyType === "Custom"
                    ? button(t("remove"), () => removePolicy(view, name, it), "small")
                    : badge(it.policyType),
              },
            ],
            t(user.userType === "Super" ? "superNeedsNoPolicy" : "noPolicies"),
          ),
        ),
      ];
    }),
  ];
}

function createUser() {
  openDialog({
    title: t("createUser"),
    content: [
      field(t("userName"), "name", { required: true }),
      field(t("password"), "password", { ...NEW_PASSWORD, required: true }),
      typeChoice(),
    ],
    action: t("create"),
    async submit(values) {
      toast(t("userCreated"), await post("user/create", values));
      location.hash = href(["access", values.name.trim()]);
    },
  });
}

/**
 * @param {View} view
 * @param {User} user
 */
function editUser(view, { username: name, userType, userStatus }) {
  openDialog({
    title: name,
    content: [
      field(t("password"), "password", NEW_PASSWORD, t("keepPassword")),
      typeChoice(userType),
      choice(
        t("state"),
        "userStatus",
        [
          ["enable", t("enabled")],
          ["disable", t("disabled")],
        ],
        userStatus,
      ),
    ],
    action: t("save"),
    async submit(values) {
      toast(t("saved"), await post("user/update", { name, ...values }));
      view.reload();
    },
  });
}

/** @param {string} name */
function deleteUser(name) {
  openDialog({
    title: t("deleteUser"),
    content: notice("warn", t("deleteUserEffect", name)),
    action: t("delete"),
    danger: true,
    async submit() {
      toast(t("userDeleted"), await post("user/delete", { name }));
      location.hash = href(["access"]);
    },
  });
}

/**
 * @param {View} view
 * @param {string} name
 */
function addPolicy(view, name) {
  const actions = ACTIONS.map((value) => checkbox(value, { name: "actions", value }));
  openDialog({
    title: t("addPolicy"),
    content: [
      field(t("resources"), "resources", {
        required: true,
        placeholder: "Topic:orders, Group:shop-*",
      }),
      h("fieldset", {}, h("legend", {}, t("actions")), actions),
      field(t("sourceIps"), "sourceIps", { placeholder: "10.0.0.0/8" }, t("sourceIpsHint")),
      choice(t("decision"), "decision", [
        ["Allow", t("allow")],
        ["Deny", t("deny")],
      ]),
    ],
    action: t("save"),
    async submit(values) {
      if (!values.actions) throw t("chooseAction");
      toast(t("saved"), await post("policy/create", { name, ...values }));
      view.reload();
    },
  });
}

/**
 * @param {View} view
 * @param {string} name
 * @param {Entry} entry
 */
function removePolicy(view, name, { resource }) {
  openDialog({
    title: t("remove"),
    content: h("p", {}, t("removePolicyEffect", name, resource)),
    action: t("remove"),
    danger: true,
    async submit() {
      toast(t("saved"), await post("policy/delete", { name, resource }));
      view.reload();
    },
  });
}

/** @param {import("../view.js").View} view */
function mayGrant(view) {
  const lacks = view.rights();
  return () => !view.session.readOnly && !lacks("cluster", "Grant");
}
