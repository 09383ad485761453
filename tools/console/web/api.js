// The JSON API, and the shapes that several pages use.

import { query } from "./route.js";
import { t } from "./texts.js";

/** @typedef {{source: string, error: string}} Failure */
/** @typedef {Record<"cluster" | "topic" | "group", string[]>} Rights */
/** @typedef {{commands?: string[]}} Done */
/** @typedef {{user: ?string, readOnly: boolean, canKill: boolean, version: string}} Session */
/**
 * @template Row
 * @typedef {{rows: Row[], total: number, page: number, pageSize: number, failures: Failure[]}} List
 */
/**
 * @typedef {object} Summary
 * @property {string} broker
 * @property {string} position
 * @property {string} topic
 * @property {number} queueId
 * @property {string} queueOffset
 * @property {string} msgId
 * @property {?string} tag
 * @property {?string} keys
 * @property {?string} originTopic
 * @property {number} reconsumeTimes
 * @property {number} storeTimestamp
 * @property {string} bornHost
 * @property {number} size
 * @property {?string} preview
 * @property {boolean} [resent]
 */
/**
 * @typedef {object} Messages
 * @property {Summary[]} messages
 * @property {Failure[]} failures
 * @property {number} [remaining]
 * @property {string} [older]
 * @property {string} [newer]
 * @property {boolean} [truncated]
 */

export class ApiError extends Error {
  /**
   * @param {number} status 0 if the console itself is unreachable.
   * @param {string} text
   */
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

/** @param {unknown} error */
export function asApiError(error) {
  return error instanceof ApiError ? error : new ApiError(0, String(error));
}

/**
 * @param {string} url
 * @param {RequestInit} [init]
 */
export async function request(url, init) {
  const response = await fetch(`api/${url}`, init).catch(() => {
    throw new ApiError(0, t("consoleUnreachable"));
  });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({}));
  throw new ApiError(response.status, body.error ?? `HTTP ${response.status}`);
}

/**
 * @param {string} route
 * @param {import("./route.js").Params} [params]
 */
export async function get(route, params = {}) {
  return (await request(route + query(params))).json();
}

/**
 * @param {string} route
 * @param {object} body
 */
export async function post(route, body) {
  const headers = { "Content-Type": "application/json" };
  return (await request(route, { method: "POST", headers, body: JSON.stringify(body) })).json();
}
