// The throughput chart of a broker group.

import { h } from "./dom.js";
import { clock, count } from "./format.js";
import { t } from "./texts.js";

/** @typedef {[number, ?number, ?number]} Sample Time, and messages per second in and out. */

const [WIDTH, HEIGHT] = [1000, 100];
/** Samples further apart than this are not joined: nothing was measured between them. */
const GAP_MS = 6000;

/**
 * The next of 2, 4, 10, 20, 40, 100 and so on, whose half is a round number too.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return power * ([2, 4].find((step) => step * power >= value) ?? 10);
}

/**
 * @param {Sample[]} samples
 * @param {[number, number]} period
 * @param {number[]} elections
 */
export function chart(samples, [from, to], elections) {
  const top = roundUp(Math.max(0, ...samples.flatMap(([, a, b]) => [a ?? 0, b ?? 0])));
  const x = (/** @type {number} */ ms) => (((ms - from) / (to - from)) * WIDTH).toFixed(1);
  const y = (/** @type {number} */ value) => (HEIGHT - (value / top) * HEIGHT).toFixed(1);
  /**
   * @param {1 | 2} index
   * @param {string} style
   */
  const series = (index, style) => {
    /** @type {Array<Array<[number, number]>>} */
    const runs = [];
    let last = -Infinity;
    for (const sample of samples) {
      const [ms, value] = [sample[0], sample[index]];
      if (value !== null && ms - last > GAP_MS) runs.push([]);
      if (value !== null) runs.at(-1)?.push([ms, value]);
      last = value === null ? -Infinity : ms;
    }
    const lines = runs.map((run) => `M${run.map(([ms, it]) => `${x(ms)} ${y(it)}`).join("L")}`);
    const areas = runs.map((run, nth) => `${lines[nth]}V${HEIGHT}H${x(run[0][0])}Z`);
    return [
      h(`path.area.${style}`, { d: areas.join("") }),
      h(`path.${style}`, { d: lines.join("") }),
    ];
  };
  const grid = [0, HEIGHT / 2, HEIGHT].map((y1) => h("line", { x2: WIDTH, y1, y2: y1 }));
  const marks = elections.filter((ms) => ms >= from);
  const mark = (/** @type {number} */ ms) => h("line.mark", { x1: x(ms), x2: x(ms), y2: HEIGHT });
  const box = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" };
  return h(
    "div.chart",
    { role: "img", "aria-label": t("throughput") },
    h(
      "div.y",
      {},
      [top, top / 2, 0].map((it) => h("span", {}, count(it))),
    ),
    h("svg", box, grid, series(2, "out"), series(1, "in"), marks.map(mark)),
    h(
      "div.x",
      {},
      [from, (from + to) / 2, to].map((ms) => h("span", {}, clock(ms))),
    ),
  );
}
