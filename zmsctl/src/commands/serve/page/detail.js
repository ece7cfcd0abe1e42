// The views of one topic and of one group.

import { getDetail, getHistory, getPage } from './api.js';
import { chart } from './chart.js';
import { entryLink, href, html } from './dom.js';
import { badge, empty, number, panel, prose } from './format.js';
import { events } from './overview.js';
import { deadLetters, lag, partitions } from './partitions.js';
import { CLIENTS, GROUPS, migration, TOPICS, table } from './table.js';

/** @import { Group, History, Page, Params, Status } from './api.js' */
/** @import { View } from './app.js' */
/** @import { Column } from './table.js' */

const LIMIT = '20';

/**
 * Shows the first rows of a table, with a link to the rest.
 * @type {<Row>(title: string, columns: Column<Row>[], page: Page<Row>, status: Status, all: string) => Element}
 */
const excerpt = (title, columns, page, status, all) =>
  panel(
    title,
    page.freshness,
    page.rows.length > 0 ? table(columns, page.rows, status) : page.freshness.ageMs !== null && empty('None.'),
    page.matched > page.rows.length && html('a', { class: 'more', href: all }, `All ${number(page.matched)} →`),
  );

/** @type {(title: string, key: 'rate' | 'lag', history: History, status: Status) => Element} */
function historyPanel(title, key, { timesMs, series }, status) {
  const lines = series.map((it) => ({ name: it.name, colour: '', values: it[key] }));
  const own = status.controller?.events.filter((event) => series.some((it) => it.name === event.topic)) ?? [];
  return panel(
    title,
    status.freshness.traffic,
    chart(
      title,
      timesMs,
      lines,
      own.map((event) => event.atMs),
    ),
  );
}

/** @type {View} */
export async function topic({ name = '' }, status) {
  /** @type {Params[]} */
  const [ofGroups, ofClients] = [{ topics: name }, { role: 'producer', of: name }];
  const [entry, history, migrations, groups, clients] = await Promise.all([
    getPage('topics', { topic: name }),
    getHistory({ topic: name }),
    getPage('migrations', { topic: name }),
    getPage('groups', { ...ofGroups, limit: LIMIT }),
    getPage('clients', { ...ofClients, limit: LIMIT }),
  ]);
  const [row] = entry.rows;
  if (!row) return () => panel(`Topic ${name}`, entry.freshness, empty('No such topic has been read.'));
  const own = status.controller?.events.filter((event) => event.topic === name) ?? [];
  const described = row.cluster && (await getDetail('partitions', { topic: name }));
  return () => [
    excerpt(`Topic ${name}`, TOPICS, entry, status, ''),
    row.failoverReason && panel('Failover state', null, prose(row.failoverReason)),
    ...migrations.rows.map((it) => panel('Running migration', migrations.freshness, migration(it, status))),
    historyPanel('Messages per second', 'rate', history, status),
    excerpt('Consumer groups', GROUPS, groups, status, href('groups', ofGroups)),
    described && partitions(described, status),
    excerpt('Producers', CLIENTS, clients, status, href('clients', ofClients)),
    own.length > 0 && panel('Failover events', null, events(own)),
  ];
}

/** Says where a group's retries and dead letters are, and why a figure is missing. @param {Group} row */
function failureTopics({ retryTopic, retriesSuspended, deadLetterTopics, countProblems }) {
  const topics = [retryTopic ?? [], deadLetterTopics ?? []].flat();
  const links = topics.flatMap((name, index) => [index > 0 && ', ', entryLink('topic', name)]);
  const state = retriesSuspended && badge('retries are suspended', 'warn');
  return [
    topics.length > 0 && html('p', {}, 'The group keeps failed messages in ', links, '. ', state),
    ...(countProblems ?? []).map((text) => html('small', { class: 'problem' }, text)),
  ];
}

/** @type {View} */
export async function group({ name = '', deadLetterTopic }, status) {
  const ofClients = { role: 'member', of: name };
  const [entry, history, clients] = await Promise.all([
    getPage('groups', { group: name }),
    getHistory({ group: name }),
    getPage('clients', { ...ofClients, limit: LIMIT }),
  ]);
  const [row] = entry.rows;
  if (!row) return () => panel(`Group ${name}`, entry.freshness, empty('No such group has been read.'));
  const ofLetters = { group: name, ...(deadLetterTopic && { topic: deadLetterTopic }) };
  const [lags, letters] = row.cluster
    ? await Promise.all([getDetail('lag', { group: name }), getDetail('dead-letters', ofLetters)])
    : [];
  return () => [
    panel(`Group ${name}`, entry.freshness, table(GROUPS, [row], status), ...failureTopics(row)),
    html(
      'div',
      { class: 'pair' },
      historyPanel('Messages per second', 'rate', history, status),
      historyPanel('Lag', 'lag', history, status),
    ),
    lags && lag(lags, status),
    letters && deadLetters(letters),
    excerpt('Consumers', CLIENTS, clients, status, href('clients', ofClients)),
  ];
}
