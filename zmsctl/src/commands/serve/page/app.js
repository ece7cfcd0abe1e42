// Selects the view from the address, and refreshes it.

import { getStatus, Refused } from './api.js';
import { trackCursor } from './chart.js';
import { group, topic } from './detail.js';
import { href, html, patch } from './dom.js';
import { badge, clock, empty, health, number, panel } from './format.js';
import * as lists from './lists.js';
import { overview } from './overview.js';

/** @import { Params, Status } from './api.js' */
/** @import { Child } from './dom.js' */

/** Loads a view's data, and returns a function that draws it. @typedef {(params: Params, status: Status) => Promise<() => Child>} View */

const REFRESH_MS = 2000;

/** @type {Map<string, View>} */
const VIEWS = new Map(Object.entries({ overview, topic, group, ...lists }));

/** @param {string} selector */
function element(selector) {
  const found = document.querySelector(selector);
  if (!(found instanceof HTMLElement)) throw new Error(`the page has no ${selector}`);
  return found;
}

const main = element('main');

/** The last view that has loaded. @type {{ name: string, draw: () => Child, at: number } | undefined} */
let shown;
/** Counts refreshes, so that a slow one cannot replace a later one. */
let latest = 0;
let timer = 0;

function route() {
  const [name, ...query] = location.hash.slice(1).split('?');
  return { name: name || 'overview', params: Object.fromEntries(new URLSearchParams(query.join('?'))) };
}

/** @type {(current: string, status: Status) => Element[]} */
function tabs(current, { counts }) {
  const count = (/** @type {number | undefined} */ value, tone = '') => !!value && badge(number(value), tone);
  /** @type {[string, string, Child][]} */
  const all = [
    ['overview', 'Overview', null],
    ['topics', 'Topics', count(counts.topics)],
    ['groups', 'Groups', count(counts.groups)],
    ['clients', 'Clients', count(counts.clients)],
    ['migrations', 'Migrations', count(counts.migrations, 'busy')],
    ['findings', 'Findings', count(counts.errors, 'bad') || count(counts.warnings, 'warn')],
  ];
  return all.map(([name, title, extra]) =>
    html('a', { href: href(name), 'aria-current': [current, `${current}s`].includes(name) && 'page' }, title, extra),
  );
}

/** @param {string[]} texts */
const showAlerts = (texts) =>
  patch(
    element('#alerts'),
    texts.map((text) => html('p', {}, text)),
  );

/** @type {(name: string, status: Status) => void} */
function showStatus(name, status) {
  const { address, connected } = status.registry;
  const down = status.clusters.map((it) => it.name).filter((it) => health(status, it).state === 'down');
  const alerts = down.map((cluster) => `Cluster ${cluster} is down.`);
  if (!connected) alerts.unshift('ZooKeeper is unreachable. The page shows the last data that it has read.');
  showAlerts(alerts);
  patch(element('nav'), tabs(name, status));
  patch(element('#registry'), html('span', {}, `ZooKeeper ${address}`), badge(connected ? 'up' : 'down'));
  document.title = `${alerts.length > 0 ? '⚠ ' : ''}${name} · zmsctl`;
}

/** @type {(name: string, params: Params, status: Status) => Promise<() => Child>} */
async function load(name, params, status) {
  const invalid = (/** @type {string} */ reason) => () => panel('Invalid address', null, empty(reason));
  try {
    return (await VIEWS.get(name)?.(params, status)) ?? invalid(`There is no view ${name}.`);
  } catch (error) {
    if (error instanceof Refused) return invalid(error.message);
    throw error;
  }
}

async function refresh() {
  clearTimeout(timer);
  const own = ++latest;
  const { name, params } = route();
  try {
    const status = await getStatus();
    const draw = await load(name, params, status);
    if (own !== latest) return;
    if (shown && shown.name !== name) {
      // The focused link is about to disappear.
      if (main.contains(document.activeElement)) main.focus();
      main.replaceChildren();
    }
    shown = { name, draw, at: Date.now() };
    showStatus(name, status);
    patch(main, draw());
    document.body.classList.remove('offline');
  } catch (error) {
    if (own !== latest) return;
    const reason = error instanceof Error ? error.message : error;
    showAlerts([`zmsctl serve does not answer (${reason}).${shown ? ` The page is as of ${clock(shown.at)}.` : ''}`]);
    document.title = '⚠ zmsctl';
    document.body.classList.add('offline');
  }
  if (!document.hidden) timer = setTimeout(refresh, REFRESH_MS);
}

main.addEventListener('input', ({ target }) => {
  if (!(target instanceof HTMLInputElement)) return;
  const { name, params } = route();
  history.replaceState(null, '', href(name, { ...params, q: target.value, offset: '' }));
  refresh();
});

document.addEventListener('keydown', (event) => {
  const search = main.querySelector('input');
  if (event.key !== '/' || !search || event.target === search) return;
  event.preventDefault();
  search.select();
  search.focus();
});

element('#theme').addEventListener('click', () => {
  const { dataset } = document.documentElement;
  const isDark = dataset.theme ? dataset.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
  dataset.theme = isDark ? 'light' : 'dark';
});

addEventListener('hashchange', () => {
  const search = main.querySelector('input');
  if (search) search.value = route().params.q ?? '';
  refresh();
});
document.addEventListener('visibilitychange', () => document.hidden || refresh());
trackCursor(() => shown && patch(main, shown.draw()));
refresh();
