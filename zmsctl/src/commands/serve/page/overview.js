// The first view: the clusters, their traffic, the failover controller, and whatever needs attention.

import { getHistory, getPage } from './api.js';
import { chart } from './chart.js';
import { entryLink, href, html } from './dom.js';
import { drains } from './drains.js';
import { badge, clock, colour, duration, empty, health, number, panel, plural, prose } from './format.js';
import { finding, GROUPS, migration, TOPICS, table } from './table.js';

/** @import { Cluster, ControllerEvent, Group, Page, Status } from './api.js' */
/** @import { View } from './app.js' */

/** @type {(cluster: Cluster, status: Status) => Element} */
function card({ name, bootstrap, totals, placement }, status) {
  const { state, forMs, error } = health(status, name);
  /** @type {(label: string, value: number | null, isPartial?: boolean) => Element} */
  const figure = (label, value, isPartial) =>
    html('div', {}, html('dt', {}, label), html('dd', {}, isPartial && value !== null && '≥ ', number(value)));
  const link = html('a', { class: `key ${colour(status, name)}`, href: href('topics', { cluster: name }) }, name);
  return html(
    'li',
    { class: state === 'down' ? 'card down' : 'card' },
    html('div', { class: 'title' }, html('h3', {}, link), badge(state), html('small', {}, `for ${duration(forMs)}`)),
    html(
      'dl',
      { class: status.freshness.traffic.stale && 'stale' },
      figure('Topics', totals.topics),
      figure('Groups', totals.groups),
      figure('Messages/s', totals.rate, totals.isRatePartial),
      figure('Lag', totals.lag, totals.isLagPartial),
    ),
    placement &&
      html(
        'dl',
        { class: status.freshness.pools.stale && 'stale', title: placement.problem },
        html('div', {}, html('dt', {}, 'Pool'), html('dd', {}, placement.pool)),
        figure('Replicas', placement.replicas),
        figure('Peak rate', placement.peakRate),
        figure('Headroom %', placement.headroom),
      ),
    html('small', {}, bootstrap),
    error && html('small', { class: 'error' }, error),
  );
}

/** @param {Status} status */
function letterCount({ deadLetters: { count, isExact }, freshness }) {
  const text = `${isExact ? '' : 'At least '}${plural(count, 'unreplayed dead letter')}`;
  const attributes = { class: freshness.unhandled.stale ? 'more stale' : 'more' };
  const address = href('groups', { sort: '-deadLetters' });
  return freshness.unhandled.ageMs !== null && html('a', { ...attributes, href: address }, `${text} →`);
}

/** Lists events, the latest first. @param {ControllerEvent[]} all */
export function events(all) {
  if (all.length === 0) return empty('No events.');
  const event = (/** @type {ControllerEvent} */ { atMs, topic, text }) =>
    html(
      'li',
      {},
      html('time', { title: new Date(atMs).toString() }, clock(atMs)),
      html('span', {}, topic && entryLink('topic', topic), topic && ': ', prose(text)),
    );
  const latestFirst = all.toReversed().sort((one, other) => other.atMs - one.atMs);
  return html('ol', { class: 'events', tabindex: 0, 'aria-label': 'Events' }, latestFirst.map(event));
}

/** @param {Status} status */
function failover({ controller, failover: states }) {
  if (!controller) return panel('Failover', null, empty('The controller has no status yet.'));
  const { leader, isLeader, dryRun, candidates, registryError } = controller;
  const role = leader ? `Leader: ${leader}${isLeader ? ' (this process)' : ''}` : 'No controller is elected';
  const counts = Object.entries(states).map(([state, count]) =>
    html(
      'a',
      { class: 'count', href: href('topics', { failover: state }) },
      html('b', {}, number(count)),
      ' ',
      badge(state),
    ),
  );
  const none = html('span', {}, prose('No topic has a standby. `zmsctl topic set TOPIC --standby CLUSTER` sets one.'));
  return panel(
    'Failover',
    null,
    html('div', { class: 'title' }, counts.length > 0 ? counts : none, dryRun && badge('dry run')),
    html('small', {}, `${role} · ${plural(candidates.length, 'candidate')}`),
    registryError && html('p', {}, badge('stale'), ` The controller cannot read the registry: ${registryError}`),
    events(controller.events),
  );
}

/** @type {(view: string, page: Page<unknown>) => Element | false} */
const more = (view, { total, rows }) =>
  total > rows.length && html('a', { class: 'more', href: href(view) }, `All ${number(total)} ${view} →`);

/** @type {(page: Page<unknown>, text: string) => Element | false} */
const nothing = (page, text) => page.total === 0 && page.freshness.ageMs !== null && empty(text);

/** Returns the groups with the most overdue retries, the most retries and the most dead letters. */
async function failingGroups() {
  const keys = /** @type {const} */ (['overdueMs', 'waitingRetries', 'deadLetters']);
  const first = keys.map(async (key) => {
    const { rows } = await getPage('groups', { sort: `-${key}`, limit: '3' });
    return rows.filter((row) => row[key]);
  });
  /** @type {Map<string, Group>} */
  const byName = new Map((await Promise.all(first)).flat().map((row) => [row.group, row]));
  return [...byName.values()];
}

/** @type {View} */
export async function overview(_, status) {
  const [history, topics, groups, migrations, findings, failing] = await Promise.all([
    getHistory({}),
    getPage('topics', { sort: '-rate', limit: '6' }),
    getPage('groups', { sort: '-lag', limit: '6' }),
    getPage('migrations', { limit: '1' }),
    getPage('findings', { limit: '3' }),
    failingGroups(),
  ]);
  const lagging = groups.rows.filter((row) => row.lag);
  const marks = status.controller?.events.flatMap((event) => (event.topic ? event.atMs : [])) ?? [];
  /** @type {(title: string, key: 'rate' | 'lag') => Element} */
  const traffic = (title, key) => {
    const lines = history.series.map((it) => ({ name: it.name, colour: colour(status, it.name), values: it[key] }));
    return panel(title, status.freshness.traffic, chart(title, history.timesMs, lines, marks));
  };
  return () => [
    drains(status),
    panel(
      'Clusters',
      status.freshness.clusters,
      status.clusters.length > 0
        ? html(
            'ul',
            { class: 'cards' },
            status.clusters.map((cluster) => card(cluster, status)),
          )
        : status.freshness.clusters.ageMs !== null && empty('The registry has no cluster.'),
      letterCount(status),
    ),
    html(
      'div',
      { class: 'pair' },
      traffic('Messages per second', 'rate'),
      traffic('Consumer lag', 'lag'),
      failover(status),
      panel(
        'Running migrations',
        migrations.freshness,
        nothing(migrations, 'No migration is running.') || migrations.rows.map((row) => migration(row, status)),
        more('migrations', migrations),
      ),
    ),
    lagging.length > 0 &&
      panel(
        'Groups that lag most',
        groups.freshness,
        table(GROUPS, lagging, status),
        html('a', { class: 'more', href: href('groups', { sort: '-lag' }) }, 'All groups →'),
      ),
    failing.length > 0 &&
      panel(
        'Groups with retries or dead letters',
        status.freshness.unhandled,
        table(GROUPS, failing, status),
        html('a', { class: 'more', href: href('groups', { sort: '-overdueMs' }) }, 'All groups →'),
      ),
    panel(
      'Busiest topics',
      topics.freshness,
      nothing(topics, 'The registry has no topic.') || table(TOPICS, topics.rows, status),
      more('topics', topics),
    ),
    panel(
      'Findings of zmsctl doctor',
      findings.freshness,
      nothing(findings, 'No findings.') || findings.rows.map(finding),
      more('findings', findings),
    ),
  ];
}
