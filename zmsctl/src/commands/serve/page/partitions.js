// The panels that show one topic or group partition by partition, and a group's dead letters.

import { html } from './dom.js';
import { badge, clusterLink, date, duration, empty, number, panel, plural, prose } from './format.js';
import { FINISHED, LAG, table } from './table.js';

/** @import { Copy, Detail, LagCause, Letter, Partition, PartitionLag, Setting, Status } from './api.js' */
/** @import { Column } from './table.js' */

/** The settings that are shown even if the topic inherits them. */
const MAIN_SETTINGS = ['cleanup.policy', 'max.message.bytes', 'min.insync.replicas', 'retention.bytes', 'retention.ms'];

/** @type {<Key extends string>(title: string, key: Key) => Column<Partial<Record<Key, number | null>>>} */
const exact = (title, key) => ({ title, isNumber: true, cell: (row) => String(row[key] ?? '–') });

/** Compaction and transactions leave offsets without a record. @type {Column<{ records?: number | null }>} */
const RECORDS = { title: 'Records, at most', isNumber: true, cell: (row) => number(row.records) };

/** @type {Column<Partition>[]} */
const PARTITIONS = [
  { title: 'Partition', cell: (row) => String(row.partition) },
  { title: 'Leader', cell: (row) => row.leader ?? badge('none', 'bad') },
  {
    title: 'Replicas in sync',
    cell: ({ inSync, replicas }) => badge(`${inSync} of ${replicas}`, inSync < replicas ? 'warn' : 'good'),
  },
  exact('Log start', 'start'),
  exact('Log end', 'end'),
  RECORDS,
];

/** @type {Column<Copy>[]} */
const COPIES = [
  { title: 'Cluster', cell: (row, status) => clusterLink(status, row.cluster) },
  { title: 'Role', cell: (row) => row.role },
  exact('Partitions', 'partitions'),
  RECORDS,
];

/** @type {Column<Setting>[]} */
const SETTINGS = [
  { title: 'Setting', cell: (row) => row.name },
  { title: 'Value', cell: (row) => row.shown },
  { title: 'Set on', cell: (row) => (row.isOwn ? 'the topic' : 'the brokers') },
];

/** @type {(unowned: string) => Column<PartitionLag>[]} */
const lagColumns = (unowned) => [
  { title: 'Topic', cell: (row) => row.topic },
  { title: 'Cluster', cell: (row) => row.cluster },
  exact('Partition', 'partition'),
  exact('Committed', 'committed'),
  exact('Log end', 'end'),
  LAG,
  { title: 'Oldest record', isNumber: true, cell: (row) => (row.ageMs === null ? '–' : duration(row.ageMs)) },
  { title: 'Owner', cell: (row) => (row.member ? row.clientId || row.member : badge(unowned, 'warn')) },
  { title: 'Host', cell: (row) => row.host?.replace(/^\//, '') ?? '–' },
  { title: 'Health', cell: (row) => (row.cause ? badge(row.cause, 'warn') : row.health ? badge(row.health) : '–') },
];

/** @type {Column<LagCause>[]} */
const CAUSES = [
  { title: 'Cause', cell: (row) => badge(row.cause, 'warn') },
  { title: 'Instance', cell: (row) => row.instance },
  { title: 'Topic', cell: (row) => row.topic },
  { title: 'Partitions', cell: (row) => html('div', { class: 'reason' }, row.partitions.join(', ') || 'all') },
  {
    title: 'Offset',
    isNumber: true,
    cell: ({ offset, lastOffset }) => (lastOffset === null ? String(offset ?? '–') : `${offset} to ${lastOffset}`),
  },
  {
    title: 'Reason',
    cell: ({ reason, command }) =>
      html('div', { class: 'reason' }, lines(reason), command && html('code', {}, command)),
  },
];

/** Keeps the line breaks and the indentation of a stack trace. @param {string} text */
const lines = (text) => text.split(/\r?\n/).map((line) => html('div', {}, line.replaceAll('\t', '    ') || ' '));

/** One line, which opens on a click. @param {Letter} row */
function letter({ id, replayed, failedAtMs, origin, attempts, error, key, payload }) {
  const place = `${origin.topic} ${origin.cluster}/${origin.partition}@${origin.offset}`;
  const fields = Object.entries({ Origin: place, Attempts: attempts, Error: error, Key: key, Payload: payload });
  return html(
    'details',
    { class: 'letter', 'data-key': id },
    html(
      'summary',
      {},
      html('code', {}, id),
      ` ${date(failedAtMs)} `,
      replayed && badge('replayed'),
      ` ${error.split(/\r?\n/)[0]}`,
    ),
    html(
      'dl',
      {},
      fields
        .filter(([, value]) => value !== undefined)
        .flatMap(([name, value]) => [html('dt', {}, name), html('dd', {}, lines(String(value ?? '–')))]),
    ),
  );
}

/** @param {{ problems: string[] } | null} data */
const problems = (data) => data?.problems.map((text) => html('small', { class: 'problem' }, text));

/** @type {(detail: Detail<'partitions'>, status: Status) => Element} */
export function partitions({ freshness, data }, status) {
  const title = data?.partitions ? `${plural(data.partitions.length, 'partition')} on ${data.cluster}` : 'Partitions';
  const settings = data?.settings?.filter((it) => it.isOwn || MAIN_SETTINGS.includes(it.name));
  return html(
    'div',
    { class: 'pair' },
    panel(title, freshness, data?.partitions && table(PARTITIONS, data.partitions, status)),
    panel('Settings', freshness, settings && table(SETTINGS, settings, status), problems(data)),
    data && panel('Copies', freshness, table(COPIES, data.copies, status)),
    data?.migrations.length ? panel('Past migrations', freshness, table(FINISHED, data.migrations, status)) : null,
  );
}

/** @type {(detail: Detail<'lag'>, status: Status) => Element} */
export function lag({ freshness, data }, status) {
  const rows = data?.partitions.toSorted((a, b) => (b.lag ?? 0) - (a.lag ?? 0)) ?? [];
  const columns = lagColumns(data?.problems.length ? 'unknown' : 'none');
  const title = ['Lag by partition ', data?.suspend && badge('the group is suspended', 'warn')];
  return panel(
    title,
    freshness,
    data?.causes?.length ? table(CAUSES, data.causes, status) : null,
    rows.length > 0 && table(columns, rows, status),
    problems(data),
    data?.warnings?.map((text) => html('small', {}, text)),
  );
}

/** @type {(detail: Detail<'dead-letters'>) => Element} */
export function deadLetters({ freshness, data }) {
  if (!data) return panel('Dead letters', freshness);
  if (!data.topic) return panel('Dead letters', freshness, empty('The default dead-letter topic is not registered.'));
  const isComplete = !data.isPartial && data.problems.length === 0;
  return panel(
    `Dead letters in ${data.topic}`,
    freshness,
    data.letters.length > 0 ? data.letters.map(letter) : isComplete && empty('None.'),
    data.isPartial && html('small', {}, prose('Only the newest records were read. `zmsctl dlq list` reads all.')),
    problems(data),
  );
}
