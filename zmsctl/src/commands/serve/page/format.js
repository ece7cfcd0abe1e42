// Formats numbers, times and states.

import { href, html } from './dom.js';

/** @import { Freshness, Status } from './api.js' */
/** @import { Child } from './dom.js' */

const EXACT = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });
const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat('en', { timeStyle: 'medium', hourCycle: 'h23' });
const DATE = new Intl.DateTimeFormat('en', { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' });

/** The number of cluster colours in the style sheet. */
const COLOURS = 8;

/** @param {number | null | undefined} value */
export const number = (value) => (typeof value === 'number' ? (value < 100 ? EXACT : WHOLE).format(value) : '–');

/** @param {number} value */
export const compact = (value) => COMPACT.format(value);

/** @param {number} unixMs */
export const clock = (unixMs) => CLOCK.format(unixMs);

/** Another tool may have written any number. @param {number | null} unixMs */
export const date = (unixMs) => (unixMs && unixMs < 8e15 ? DATE.format(unixMs) : '–');

/** @type {(count: number, noun: string) => string} */
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} days`;
}

const TONES = new Map(
  Object.entries({
    good: ['up', 'protected'],
    warn: ['failing', 'unprotected', 'waiting', 'warning', 'stale', 'dry run'],
    bad: ['down', 'error', 'unreadable'],
    busy: ['failingOver', 'failingBack', 'draining'],
  }).flatMap(([tone, states]) => states.map((state) => [state, tone])),
);

/** Shows a state such as `failingOver` in words and in colour. @param {string} state */
export const badge = (state, tone = TONES.get(state) ?? '') =>
  html(
    'span',
    { class: `badge ${tone}` },
    state.replace(/[A-Z]/g, (capital) => ` ${capital.toLowerCase()}`),
  );

/** Returns the class that gives a cluster its colour. @type {(status: Status, name: string | null) => string} */
export const colour = (status, name) => `c${status.clusters.findIndex((it) => it.name === name) % COLOURS}`;

/** Returns a cluster's health as the controller sees it, or else as the page does. @type {(status: Status, name: string) => { state: string, error: string | null, forMs: number }} */
export function health(status, name) {
  const controlled = status.controller?.clusters.find((it) => it.name === name && it.state !== 'unknown');
  const probed = status.clusters.find((it) => it.name === name);
  return controlled ?? { state: 'unknown', error: null, ...probed, forMs: status.nowMs - (probed?.sinceMs ?? 0) };
}

/** @type {(status: Status, name: string | null) => Child} */
export function clusterLink(status, name) {
  if (!name) return '–';
  const link = html('a', { class: `key ${colour(status, name)}`, href: href('topics', { cluster: name }) }, name);
  return health(status, name).state === 'down' ? [link, ' ', badge('down')] : link;
}

/** @param {Freshness} freshness */
function age({ ageMs, stale, error }) {
  const text = ageMs === null ? 'not read yet' : `read ${duration(ageMs)} ago`;
  const isFlagged = stale && (ageMs !== null || error !== null);
  return html('span', { class: 'age' }, isFlagged && badge('stale'), ` ${text}`, error && `: ${error}`);
}

/**
 * A titled part of a view, which says how old its data is.
 * @type {(title: Child, freshness: Freshness | null, ...content: Child[]) => Element}
 */
export const panel = (title, freshness, ...content) =>
  html(
    'section',
    { class: freshness?.stale ? 'panel stale' : 'panel' },
    html('div', { class: 'heading' }, html('h2', {}, title), freshness && age(freshness)),
    html('div', { class: 'content' }, ...content),
  );

/** @param {string} text */
export const empty = (text) => html('p', { class: 'empty' }, text);

/** Shows the parts of a message that are in backticks as code. @param {string} text */
export const prose = (text) => text.split('`').map((part, index) => (index % 2 ? html('code', {}, part) : part));
