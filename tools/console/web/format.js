// Numbers and times as text. An unknown value is a dash, never 0.

import { language, t } from "./texts.js";

const UNKNOWN = "–";

/** @param {number | string | null | undefined} value A string is a 64-bit integer. */
export function count(value) {
  if (value == null) return UNKNOWN;
  return (typeof value === "string" ? BigInt(value) : value).toLocaleString(language());
}

/** @param {number | null | undefined} perSecond */
export function rate(perSecond) {
  if (perSecond == null) return UNKNOWN;
  const maximumFractionDigits = perSecond < 1 ? 2 : perSecond < 100 ? 1 : 0;
  return t("perSecond", perSecond.toLocaleString(language(), { maximumFractionDigits }));
}

/** @param {number} size */
export function bytes(size) {
  if (size < 1024) return `${size} B`;
  const power = Math.min(Math.floor(Math.log2(size) / 10), 4);
  return `${(size / 1024 ** power).toFixed(1)} ${"KMGT"[power - 1]}iB`;
}

/** @param {number | null | undefined} ms */
export function duration(ms) {
  if (ms == null) return UNKNOWN;
  const seconds = ms / 1000;
  if (seconds < 1) return t("milliseconds", Math.round(ms));
  if (seconds < 120) return t("seconds", Math.round(seconds));
  if (seconds < 7200) return t("minutes", Math.round(seconds / 60));
  if (seconds < 172_800) return t("hours", Math.round(seconds / 3600));
  return t("days", Math.round(seconds / 86_400));
}

/**
 * Local time as `2026-01-31T08:00:00.000`, which is also what a `datetime-local` input takes.
 * @param {number} ms
 */
export function localIso(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  // A producer sets any born time that it likes.
  return Number.isNaN(local.getTime()) ? String(ms) : local.toISOString().slice(0, -1);
}

/** @param {number | null | undefined} ms */
export function time(ms) {
  return ms == null ? UNKNOWN : localIso(ms).replace("T", " ");
}

/** @param {number} ms */
export function clock(ms) {
  return localIso(ms).slice(11, 19);
}

/** @param {string | null | undefined} value */
export function text(value) {
  return value || UNKNOWN;
}
