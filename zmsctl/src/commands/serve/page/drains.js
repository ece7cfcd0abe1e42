// Shows each unfinished drain as one job.

import { html } from './dom.js';
import { clusterLink, panel } from './format.js';
import { blocker, coordinators } from './table.js';

/** @import { Drain, Status } from './api.js' */

/** @type {(drain: Drain, status: Status) => Element} */
function drain(row, status) {
  const { cluster, to, options, total, migrated, counts, coordinators: owners, continuation, waitsFor } = row;
  return html(
    'article',
    { class: 'drain' },
    html(
      'div',
      { class: 'title' },
      html('h3', {}, clusterLink(status, cluster), to && ' → ', to && clusterLink(status, to)),
      html('progress', { max: total, value: migrated, 'aria-label': `Migrated topics of ${cluster}` }),
      html('span', {}, counts),
    ),
    coordinators(owners, continuation),
    waitsFor.map(blocker),
    html('small', {}, options.join(' ')),
  );
}

/** Returns no panel unless a drain is unfinished. @param {Status} status */
export function drains(status) {
  const all = status.drains.map((it) => drain(it, status));
  return all.length > 0 && panel('Drains', status.freshness.migrations, all);
}
