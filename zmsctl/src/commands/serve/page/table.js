// Shows each kind of row.

import { sparkline } from './chart.js';
import { entryLink, html } from './dom.js';
import { badge, clusterLink, date, duration, number, prose } from './format.js';

/** @import { Client, Coordinator, Figure, Finding, Finished, Group, Lag, Migration, Status, Topic, Traffic } from './api.js' */
/** @import { Child } from './dom.js' */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {string} [key] The field that it sorts by.
 * @property {boolean} [isNumber]
 * @property {(row: Row, status: Status) => Child} cell
 */

/** The current order, such as `-rate`, and the address of another. @typedef {{ by: string, link: (by: string) => string }} Sorting */

/** The number of names that a merged finding lists. */
const LISTED_SUBJECTS = 20;
/** A retry that is overdue by this time is highlighted. */
const LATE_MS = 60_000;

/** @type {<Key extends string>(title: string, key: Key) => Column<Record<Key, number | null>>} */
const numeric = (title, key) => ({ title, key, isNumber: true, cell: (row) => number(row[key]) });

/** @type {<Key extends string>(title: string, key: Key) => Column<Record<Key, string | null>>} */
const textual = (title, key) => ({ title, key, cell: (row) => row[key] ?? '–' });

/** @type {(title: string) => Column<Traffic>} */
const trend = (title) => ({ title, cell: (row) => sparkline(row.trend) });

/** @type {Column<Traffic>} */
const CLUSTER = { title: 'Cluster', key: 'cluster', cell: (row, status) => clusterLink(status, row.cluster) };

/** @type {Column<Topic>[]} */
export const TOPICS = [
  { title: 'Topic', key: 'topic', cell: (row) => entryLink('topic', row.topic) },
  CLUSTER,
  { title: 'Standby', key: 'standby', cell: (row, status) => clusterLink(status, row.standby) },
  {
    title: 'State',
    key: 'failover',
    cell: (row) => [
      row.failover && badge(row.failover),
      row.migration && row.failover !== 'draining' && badge(`migration: ${row.migration}`, 'busy'),
      row.failoverReason && html('small', { class: 'brief', title: row.failoverReason }, row.failoverReason),
    ],
  },
  numeric('Producers', 'instances'),
  numeric('Messages/s', 'rate'),
  trend('Recent rate'),
  numeric('Failures/s', 'failures'),
  numeric('p99 ms', 'p99Ms'),
];

/**
 * A figure of failed messages. Its cell is empty for a group that has no topic for them.
 * @type {(title: string, key: Figure, show: (value: number, row: Group) => Child) => Column<Group>}
 */
const unhandled = (title, key, show) => ({
  title,
  key,
  isNumber: true,
  cell(row, status) {
    const value = row[key];
    const hasTopic = key === 'deadLetters' ? row.deadLetterTopics?.length : row.retryTopic;
    if (value === 0 && !hasTopic) return '';
    const attributes = { class: status.freshness.unhandled.stale && 'stale', title: row.countProblems?.join('; ') };
    const sign = row.lowerBounds?.includes(key) && '≥ ';
    return html('span', attributes, sign, value === null ? '–' : show(value, row));
  },
});

const SIGNS = { atMost: '≤ ', atLeast: '≥ ', about: '≈ ' };

/** @type {Column<Lag>} */
export const LAG = {
  title: 'Lag',
  key: 'lag',
  isNumber: true,
  cell: ({ lag, lagBound }) => [lagBound && SIGNS[lagBound], number(lag)],
};

/** @type {Column<Group>[]} */
export const GROUPS = [
  { title: 'Group', key: 'group', cell: (row) => entryLink('group', row.group) },
  {
    title: 'Topics',
    cell: (row) => row.topics.flatMap((name, index) => [index > 0 && ', ', entryLink('topic', name)]),
  },
  CLUSTER,
  numeric('Consumers', 'instances'),
  numeric('Messages/s', 'rate'),
  LAG,
  trend('Recent lag'),
  unhandled('Retries', 'waitingRetries', (count) => number(count)),
  unhandled('Overdue', 'overdueMs', (ms, row) =>
    ms >= LATE_MS && !row.retriesSuspended ? badge(duration(ms), 'bad') : duration(ms),
  ),
  unhandled('Dead letters', 'deadLetters', (count) => number(count)),
  numeric('Failures/s', 'failures'),
  numeric('p99 ms', 'p99Ms'),
];

/** @type {Column<Client>[]} */
export const CLIENTS = [
  textual('Instance', 'instance'),
  textual('Address', 'ip'),
  { title: 'Role', key: 'role', cell: (row) => (row.role === 'producer' ? 'producer' : 'consumer') },
  { title: 'Topic or group', key: 'of', cell: (row) => entryLink(row.role === 'producer' ? 'topic' : 'group', row.of) },
  textual('Version', 'version'),
  textual('Started', 'started'),
  {
    title: 'Migrations',
    key: 'moves',
    cell: (row) => (row.moves === 'takes part' ? row.moves : html('span', { class: 'badge warn' }, row.moves)),
  },
];

/** @type {Column<Finished>[]} */
export const FINISHED = [
  { title: 'Topic', cell: (row) => entryLink('topic', row.topic) },
  { title: 'From', cell: (row, status) => clusterLink(status, row.from) },
  { title: 'To', cell: (row, status) => clusterLink(status, row.to) },
  { title: 'Outcome', cell: (row) => badge(row.outcome) },
  { title: 'Ended', cell: (row) => date(row.endedAtMs) },
];

/** @type {<Row>(column: Column<Row>, sorting?: Sorting) => Element} */
function header({ title, key, isNumber }, sorting) {
  const attributes = { scope: 'col', class: isNumber && 'number' };
  if (!sorting || !key) return html('th', attributes, title);
  const order = { [key]: 'ascending', [`-${key}`]: 'descending' }[sorting.by];
  const descends = order ? order === 'ascending' : isNumber;
  const link = html('a', { href: sorting.link(descends ? `-${key}` : key) }, title);
  return html('th', { ...attributes, 'aria-sort': order }, link);
}

/** @type {<Row>(columns: Column<Row>[], rows: Row[], status: Status, sorting?: Sorting) => Element} */
export function table(columns, rows, status, sorting) {
  const headers = columns.map((column) => header(column, sorting));
  const body = rows.map((row) => {
    const cells = columns.map((column) => html('td', { class: column.isNumber && 'number' }, column.cell(row, status)));
    return html('tr', {}, cells);
  });
  const content = html('table', {}, html('thead', {}, html('tr', {}, headers)), html('tbody', {}, body));
  return html('div', { class: 'scroll' }, content);
}

/** @param {string} text */
export const blocker = (text) => html('p', { class: 'blocker' }, html('b', {}, 'Waiting: '), prose(text));

/**
 * Says who runs a migration or a drain, or which command continues it.
 * @type {(all: Coordinator[], resume: string) => Element}
 */
export function coordinators(all, resume) {
  if (all.length === 0) {
    return html('p', { class: 'owner' }, badge('no coordinator', 'bad'), ' To continue it: ', html('code', {}, resume));
  }
  const names = all.map(({ user, host, command }) => `${user ?? '?'} on ${host ?? '?'}, with \`${command}\``);
  return html('p', { class: 'owner' }, prose(`Run by ${names.join(', and by ')}`));
}

/** @type {(row: Migration, status: Status) => Element} */
export function migration(row, status) {
  const phases = (row.phases ?? [row.phase]).map((phase) =>
    html('li', { 'aria-current': phase === row.phase && 'step' }, phase),
  );
  const started = row.startedAtMs && `started ${duration(status.nowMs - row.startedAtMs)} ago by ${row.begunBy}`;
  const checked = row.checkedAtMs ? `checked ${duration(status.nowMs - row.checkedAtMs)} ago` : 'not checked yet';
  return html(
    'article',
    {},
    html(
      'div',
      { class: 'title' },
      html('h3', {}, entryLink('topic', row.topic)),
      html(
        'span',
        {},
        clusterLink(status, row.from),
        row.to !== row.from && ' → ',
        row.to !== row.from && clusterLink(status, row.to),
      ),
      row.mode && badge(row.mode),
      html('ol', { class: 'phases', 'aria-label': 'Phases' }, phases),
    ),
    html('p', {}, row.description),
    coordinators(row.coordinators, row.continuation),
    (row.waitsFor ?? []).map(blocker),
    html('small', {}, [...(row.progress ?? []), started, checked].filter(Boolean).join(' · ')),
  );
}

/** @param {Finding} row */
export function finding({ severity, subject, kind, names: all, found, meaning, action }) {
  const isMerged = all.length > 1;
  const names = all.slice(0, LISTED_SUBJECTS);
  const more = all.length > names.length ? ` and ${number(all.length - names.length)} more` : '';
  const title = isMerged ? `each of ${number(all.length)} ${kind}s` : subject;
  return html(
    'article',
    {},
    html('p', {}, badge(severity), ' ', html('b', {}, title), ': ', prose(found)),
    isMerged && html('p', {}, names.join(', '), more),
    html('small', {}, prose(meaning)),
    html(
      'small',
      {},
      html('b', {}, isMerged ? `Do, for ${subject} and likewise for the others: ` : 'Do: '),
      prose(action),
    ),
  );
}
