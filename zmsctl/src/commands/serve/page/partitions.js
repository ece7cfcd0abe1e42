// The panels that show one topic or group partition by partition, and a group's dead letters.

import { html } from './dom.js';
import { badge, empty, number, panel, plural, prose } from './format.js';
import { LAG, table } from './table.js';

/** @import { Detail, Letter, Partition, PartitionLag, Setting, Status } from './api.js' */
/** @import { Column } from './table.js' */

/** The settings that are shown even if the topic inherits them. */
const MAIN_SETTINGS = ['cleanup.policy', 'max.message.bytes', 'min.insync.replicas', 'retention.bytes', 'retention.ms'];
const DATE = new Intl.DateTimeFormat('en', { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' });

/** @type {<Key extends string>(title: string, key: Key) => Column<Record<Key, number | null>>} */
const exact = (title, key) => ({ title, isNumber: true, cell: (row) => String(row[key] ?? '–') });

/** @type {Column<Partition>[]} */
const PARTITIONS = [
  { title: 'Partition', cell: (row) => String(row.partition) },
  { title: 'Leader', cell: (row) => row.leader ?? badge('none', 'bad') },
  {
    title: 'Replicas in sync',
    cell: ({ inSync, replicas }) => badge(`${inSync} of ${replicas}`, inSync < replicas ? 'warn' : 'good'),
  },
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
  { title: 'Owner', cell: (row) => (row.member ? row.clientId || row.member : badge(unowned, 'warn')) },
  { title: 'Host', cell: (row) => row.host?.replace(/^\//, '') ?? '–' },
];

/** @param {string | null | undefined} text */
const wrapped = (text) => html('span', { class: 'wrapped' }, text ?? '–');

/** @type {Column<Letter>[]} */
const LETTERS = [
  { title: 'Id', cell: (row) => [html('code', {}, row.id), ' ', row.replayed && badge('replayed')] },
  { title: 'Failed', cell: (row) => (row.failedAtMs && row.failedAtMs < 8e15 ? DATE.format(row.failedAtMs) : '–') },
  { title: 'Origin', cell: ({ origin }) => `${origin.topic} ${origin.cluster}/${origin.partition}@${origin.offset}` },
  exact('Attempts', 'attempts'),
  { title: 'Error', cell: (row) => wrapped(row.error) },
];

/** @type {Column<Letter>[]} */
const CONTENT = [
  { title: 'Key', cell: (row) => wrapped(row.key) },
  { title: 'Payload', cell: (row) => wrapped(row.payload) },
];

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
  );
}

/** @type {(detail: Detail<'lag'>, status: Status) => Element} */
export function lag({ freshness, data }, status) {
  const rows = data?.partitions.toSorted((a, b) => (b.lag ?? 0) - (a.lag ?? 0)) ?? [];
  const columns = lagColumns(data?.problems.length ? 'unknown' : 'none');
  const title = ['Lag by partition ', data?.suspend && badge('the group is suspended', 'warn')];
  return panel(title, freshness, rows.length > 0 && table(columns, rows, status), problems(data));
}

/** @type {(detail: Detail<'dead-letters'>, status: Status) => Element} */
export function deadLetters({ freshness, data }, status) {
  if (!data) return panel('Dead letters', freshness);
  if (!data.topic) return panel('Dead letters', freshness, empty('The default dead-letter topic is not registered.'));
  const columns = data.letters.some((it) => 'payload' in it) ? [...LETTERS, ...CONTENT] : LETTERS;
  const isComplete = !data.isPartial && data.problems.length === 0;
  return panel(
    `Dead letters in ${data.topic}`,
    freshness,
    data.letters.length > 0 ? table(columns, data.letters, status) : isComplete && empty('None.'),
    data.isPartial && html('small', {}, prose('Only the newest records were read. `zmsctl dlq list` reads all.')),
    problems(data),
  );
}
