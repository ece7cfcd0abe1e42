// Draws line charts as SVG. An unknown value is a gap in its line.

import { html, svg } from './dom.js';
import { clock, compact, empty, number } from './format.js';

/** @typedef {{ name: string, colour: string, values: (number | null)[] }} Line */

/** The plot's coordinates run from 0 to this in both directions, and are stretched to fit. */
const SIZE = 1000;
const GRID_LINES = 4;

/** The position, from 0 to 1, whose values all charts show. `null` selects the latest. @type {number | null} */
let cursor = null;

/** Moves the cursor with the pointer and the arrow keys. @param {() => void} redraw */
export function trackCursor(redraw) {
  /** @param {number | null} position */
  const move = (position) => {
    const next = position === null ? null : Math.min(1, Math.max(0, position));
    if (next === cursor) return;
    cursor = next;
    redraw();
  };
  /** @param {Event} event */
  const plot = ({ target }) => (target instanceof Element ? target.closest('.plot') : null);
  document.addEventListener('pointermove', (event) => {
    const box = plot(event)?.getBoundingClientRect();
    move(box ? (event.clientX - box.left) / box.width : null);
  });
  document.addEventListener('keydown', (event) => {
    const step = { ArrowLeft: -0.02, ArrowRight: 0.02 }[event.key];
    if (step && plot(event)) move((cursor ?? 1) + step);
  });
  document.addEventListener('focusout', (event) => plot(event) && move(null));
}

/** Returns a top for the axis that gives the grid round numbers. @param {number} highest */
function axisTop(highest) {
  const step = Math.max(highest / GRID_LINES, 1);
  const magnitude = 10 ** Math.floor(Math.log10(step));
  return ([1, 1.5, 2, 3, 5].find((it) => it * magnitude >= step) ?? 10) * magnitude * GRID_LINES;
}

/**
 * Returns the path of a line, and that of the area below it.
 * @type {(values: (number | null)[], x: (index: number) => number, top: number) => Element[]}
 */
function paths(values, x, top) {
  let [line, area] = ['', ''];
  values.forEach((value, index) => {
    if (value === null) return;
    const at = (x(index) * SIZE).toFixed(1);
    const point = `${at} ${(SIZE - (value / top) * SIZE).toFixed(1)}`;
    const [starts, ends] = [index - 1, index + 1].map((other) => typeof values[other] !== 'number');
    line += starts ? `M${point}h0` : `L${point}`;
    area += `${starts ? `M${at} ${SIZE}` : ''}L${point}${ends ? `V${SIZE}Z` : ''}`;
  });
  return [svg('path', { class: 'area', d: area }), svg('path', { class: 'line', d: line })];
}

const STRETCHED = { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: 'none' };

/** @param {(number | null)[]} values */
const highest = (values) => values.reduce((/** @type {number} */ max, value) => Math.max(max, value ?? 0), 0);

/** @param {(number | null)[]} values */
export const sparkline = (values) =>
  svg(
    'svg',
    { class: 'spark', 'aria-hidden': 'true', ...STRETCHED },
    paths(values, (index) => index / Math.max(values.length - 1, 1), highest(values) || 1),
  );

/** @param {number} share */
const percent = (share) => `${(share * 100).toFixed(2)}%`;

/**
 * @param {string} label
 * @param {number[]} times
 * @param {Line[]} lines
 * @param {number[]} marks The times of events.
 */
export function chart(label, times, lines, marks) {
  if (lines.every((line) => line.values.every((value) => value === null))) return empty('No values yet.');
  const [start = 0, end = 0] = [times[0], times.at(-1)];
  const span = Math.max(end - start, 1);
  /** @param {number} index */
  const x = (index) => ((times[index] ?? end) - start) / span;
  const top = axisTop(highest(lines.flatMap((line) => line.values)));
  const distance = (/** @type {number} */ index) => Math.abs(x(index) - (cursor ?? 1));
  const shown = times.reduce((best, _, index) => (distance(index) < distance(best) ? index : best), 0);

  const grid = Array.from({ length: GRID_LINES + 1 }, (_, index) => {
    const y = percent(1 - index / GRID_LINES);
    return [
      svg('line', { class: 'grid', x1: 0, x2: '100%', y1: y, y2: y }),
      svg('text', { x: -8, y, dy: 4, 'text-anchor': 'end' }, compact((top * index) / GRID_LINES)),
    ];
  });
  const ticks = ['start', 'middle', 'end'].map((anchor, index) =>
    svg('text', { x: percent(index / 2), y: '100%', dy: 18, 'text-anchor': anchor }, clock(start + (span * index) / 2)),
  );
  /** @type {(kind: string, at: string) => Element} */
  const vertical = (kind, at) => svg('line', { class: kind, x1: at, x2: at, y1: 0, y2: '100%' });
  const marked = marks.filter((at) => at >= start && at <= end).map((at) => percent((at - start) / span));
  const key = (/** @type {Line} */ line) =>
    html('span', { class: `key ${line.colour}` }, `${line.name} `, html('b', {}, number(line.values[shown])));
  return html(
    'figure',
    { class: 'chart' },
    svg(
      'svg',
      { class: 'plot', role: 'img', tabindex: 0, 'aria-label': `${label}. The arrow keys select a time.` },
      grid.flat(),
      ticks,
      svg(
        'svg',
        STRETCHED,
        lines.map((line) => svg('g', { class: line.colour }, paths(line.values, x, top))),
      ),
      [...new Set(marked)].map((at) => vertical('mark', at)),
      cursor !== null && vertical('cursor', percent(x(shown))),
    ),
    html('figcaption', {}, lines.map(key), html('time', {}, `at ${clock(times[shown] ?? end)}`)),
  );
}
