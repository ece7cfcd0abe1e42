// The views that search, sort and page through one table. Their state is in the address, so it can be shared.

import { getPage } from './api.js';
import { href, html } from './dom.js';
import { drains } from './drains.js';
import { empty, number, panel } from './format.js';
import { CLIENTS, FINISHED, finding, GROUPS, migration, TOPICS, table } from './table.js';

/** @import { Page, Params, Rows, Status } from './api.js' */
/** @import { View } from './app.js' */
/** @import { Child } from './dom.js' */
/** @import { Sorting } from './table.js' */

const PAGE_SIZE = 50;

/** @type {(name: string, params: Params, page: Page<unknown>) => Element} */
function toolbar(name, params, { matched, total, offset, rows }) {
  const { q, sort, offset: _, ...filters } = params;
  const remove = (/** @type {[string, string]} */ [key, value]) =>
    html(
      'a',
      { class: 'button', href: href(name, { ...params, [key]: '', offset: '' }), title: 'Remove this filter' },
      `${key}: ${value} ×`,
    );
  /** @type {(text: string, to: number, exists: boolean) => Element} */
  const turn = (text, to, exists) => {
    const address = href(name, { ...params, offset: String((exists ? to : offset) || '') });
    return html('a', { class: 'button', href: address, 'aria-disabled': !exists && 'true' }, text);
  };
  const range = rows.length > 0 ? `${number(offset + 1)}–${number(offset + rows.length)}` : '0';
  const last = Math.max(0, Math.ceil(matched / PAGE_SIZE) - 1) * PAGE_SIZE;
  return html(
    'div',
    { class: 'toolbar' },
    html('input', { type: 'search', value: q, placeholder: 'Search (press /)', 'aria-label': `Search ${name}` }),
    html('span', { class: 'filters' }, Object.entries(filters).map(remove)),
    html('span', { class: 'range' }, `${range} of ${number(matched)}`, matched < total && ` (${number(total)} in all)`),
    turn('Previous', Math.min(last, Math.max(0, offset - PAGE_SIZE)), offset > 0),
    turn('Next', offset + PAGE_SIZE, offset < last),
  );
}

/**
 * @template {keyof Rows} Name
 * @param {Name} name
 * @param {string} title
 * @param {string} order The default order.
 * @param {(rows: Rows[Name][], status: Status, sorting: Sorting) => Child} show
 * @returns {View}
 */
const list = (name, title, order, show) => async (params, status) => {
  const page = await getPage(name, { ...(order && { sort: order }), ...params, limit: String(PAGE_SIZE) });
  /** @type {Sorting} */
  const sorting = { by: params.sort ?? order, link: (sort) => href(name, { ...params, sort, offset: '' }) };
  const nothing = page.total > 0 ? 'Nothing matches.' : `No ${name}.`;
  const problems = name === 'topics' || name === 'groups' ? status.problems : [];
  return () =>
    panel(
      title,
      page.freshness,
      toolbar(name, params, page),
      page.rows.length > 0 ? show(page.rows, status, sorting) : page.freshness.ageMs !== null && empty(nothing),
      problems.map((problem) => html('small', { class: 'problem' }, `Unknown values: ${problem}`)),
    );
};

export const topics = list('topics', 'Topics', 'topic', (...all) => table(TOPICS, ...all));
export const groups = list('groups', 'Consumer groups', 'group', (...all) => table(GROUPS, ...all));
export const clients = list('clients', 'Connected clients', 'of', (...all) => table(CLIENTS, ...all));
export const findings = list('findings', 'Findings of zmsctl doctor', '', (rows) => rows.map(finding));
const running = list('migrations', 'Running migrations', '', (rows, status) =>
  rows.map((row) => migration(row, status)),
);

/** @type {View} */
export async function migrations(params, status) {
  const [show, finished] = await Promise.all([
    running(params, status),
    getPage('finished-migrations', { q: params.q ?? '', sort: '-endedAtMs', limit: String(PAGE_SIZE) }),
  ]);
  return () =>
    [
      drains(status),
      show(),
      finished.rows.length > 0 &&
        panel('The last migration of each topic', finished.freshness, table(FINISHED, finished.rows, status)),
    ].flat();
}
