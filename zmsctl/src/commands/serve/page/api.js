// The server's JSON, and the requests for it.

/**
 * @typedef {{ updatedAtMs: number | null, ageMs: number | null, stale: boolean, error: string | null }} Freshness
 * @typedef {{ topics: number, groups: number, rate: number | null, lag: number | null }} Sums
 * @typedef {Sums & Record<'isRatePartial' | 'isLagPartial', boolean>} Totals
 * @typedef {{ name: string, state: string, error: string | null }} Health
 * @typedef {Record<'replicas' | 'maxReplicas' | 'peakRate' | 'headroom', number | null>} Load
 * @typedef {Load & { pool: string, problem?: string }} Placement
 * @typedef {Health & { bootstrap: string | null, sinceMs: number, totals: Totals, placement: Placement | null }} Cluster
 * @typedef {{ atMs: number, topic: string | null, text: string }} ControllerEvent
 *
 * @typedef {object} Controller
 * @property {string} name
 * @property {string | null} leader
 * @property {boolean} isLeader
 * @property {boolean} dryRun
 * @property {string[]} candidates
 * @property {string | null} registryError
 * @property {(Health & { forMs: number })[]} clusters
 * @property {ControllerEvent[]} events
 *
 * @typedef {object} Status
 * @property {number} nowMs
 * @property {{ address: string, connected: boolean }} registry
 * @property {Record<'clusters' | 'traffic' | 'unhandled' | 'clients' | 'migrations' | 'findings' | 'pools', Freshness>} freshness
 * @property {Cluster[]} clusters
 * @property {Record<keyof Rows | 'errors' | 'warnings' | 'notes', number | undefined>} counts
 * @property {{ count: number, isExact: boolean }} deadLetters
 * @property {Drain[]} drains
 * @property {string[]} problems
 * @property {Record<string, number>} failover
 * @property {Controller | null} controller
 *
 * @typedef {Record<'instances' | 'rate' | 'failures' | 'p99Ms', number | null>} Measurements
 * @typedef {Measurements & { cluster: string | null, trend: (number | null)[] }} Traffic
 * @typedef {Traffic & Record<'standby' | 'failover' | 'failoverReason' | 'migration', string | null> & { topic: string }} Topic
 * @typedef {'waitingRetries' | 'overdueMs' | 'deadLetters'} Figure
 * @typedef {Record<'lowerBounds' | 'deadLetterTopics' | 'countProblems', string[] | null>} FigureNotes
 * @typedef {{ retryTopic: string | null, retriesSuspended: boolean | null }} RetryTopic
 * @typedef {Record<Figure, number | null> & FigureNotes & RetryTopic} Unhandled
 * @typedef {{ lag: number | null, lagBound: 'atMost' | 'atLeast' | 'about' | null }} Lag
 * @typedef {Traffic & Unhandled & { group: string, topics: string[] } & Lag} Group
 * @typedef {Record<'role' | 'of' | 'moves', string> & Record<'ip' | 'instance' | 'version' | 'started', string | null>} Client
 * @typedef {Record<'severity' | 'subject' | 'kind' | 'found' | 'meaning' | 'action', string> & { names: string[] }} Finding
 *
 * @typedef {{ user: string | null, host: string | null, command: string }} Coordinator
 *
 * @typedef {object} Drain
 * @property {string} cluster
 * @property {string | null} to
 * @property {string[]} options
 * @property {number} total
 * @property {number} migrated
 * @property {string} counts
 * @property {Coordinator[]} coordinators
 * @property {string} continuation
 * @property {string[]} waitsFor
 *
 * @typedef {object} Migration
 * @property {string} topic
 * @property {string | null} from
 * @property {string | null} to
 * @property {string | null} mode
 * @property {string} phase
 * @property {string[] | null} phases
 * @property {Coordinator[]} coordinators
 * @property {string} continuation
 * @property {string} description
 * @property {number | null} startedAtMs
 * @property {string | null} begunBy
 * @property {string[] | null} waitsFor
 * @property {string[] | null} progress
 * @property {number | null} checkedAtMs
 *
 * @typedef {{ topic: string, from: string | null, to: string | null, outcome: string, endedAtMs: number }} Finished
 * @typedef {{ topics: Topic, groups: Group, clients: Client, migrations: Migration, findings: Finding }} Views
 * @typedef {Views & { 'finished-migrations': Finished }} Rows
 * @typedef {{ name: string, rate: (number | null)[], lag: (number | null)[] }} Series
 * @typedef {{ timesMs: number[], series: Series[] }} History
 * @typedef {Record<string, string>} Params
 *
 * @typedef {Partial<Record<'start' | 'end' | 'records', number>>} Log
 * @typedef {Log & { partition: number, leader: string | null, replicas: number, inSync: number }} Partition
 * @typedef {{ cluster: string, role: string, partitions: number | null, records: number | null }} Copy
 * @typedef {{ name: string, value: string, shown: string, isOwn: boolean }} Setting
 * @typedef {Record<'partition' | 'end', number> & { topic: string, cluster: string, committed: number | null }} Offsets
 * @typedef {Record<'member' | 'clientId' | 'host' | 'instance' | 'health' | 'cause', string | null>} Owner
 * @typedef {Offsets & Lag & Owner & { ageMs: number | null }} PartitionLag
 * @typedef {Record<'instance' | 'topic' | 'cluster' | 'cause' | 'reason', string> & { partitions: number[] }} Problem
 * @typedef {Problem & Record<'offset' | 'lastOffset', number | null> & { command: string | null }} LagCause
 *
 * @typedef {object} Letter
 * @property {string} id
 * @property {number | null} failedAtMs
 * @property {{ cluster: string, topic: string, partition: number, offset: number }} origin
 * @property {number | null} attempts
 * @property {string} error
 * @property {boolean} replayed
 * @property {string | null} [key]
 * @property {string | null} [payload]
 *
 * @typedef {{
 *   partitions: {
 *     cluster: string,
 *     partitions: Partition[] | null,
 *     settings: Setting[] | null,
 *     copies: Copy[],
 *     migrations: Finished[],
 *   },
 *   lag: { partitions: PartitionLag[], suspend?: boolean, causes?: LagCause[], warnings?: string[] },
 *   'dead-letters': { topic: string | null, letters: Letter[], isPartial: boolean },
 * }} Details
 */

/**
 * @template {keyof Details} Name
 * @typedef {{ freshness: Freshness, data: (Details[Name] & { problems: string[] }) | null }} Detail
 */

/**
 * @template Row
 * @typedef {{ total: number, matched: number, offset: number, freshness: Freshness, rows: Row[] }} Page
 */

const TIMEOUT_MS = 8000;

/** The server has answered, and refused the request. */
export class Refused extends Error {}

/**
 * @param {string} path
 * @param {Params} params
 */
async function get(path, params) {
  // Unlike the document's address, `location.href` has no credentials, with which `fetch` would fail.
  const address = new URL(`api/${path}?${new URLSearchParams(params)}`, location.href);
  const response = await fetch(address, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  // The page shows the same sentences as the commands, without the client library's text.
  const body = JSON.parse(await response.text(), (key, value) =>
    typeof value === 'string' && key !== 'payload' && key !== 'key'
      ? value.replaceAll(/ \[librdkafka: [^\]]*\]/g, '')
      : value,
  );
  if (!response.ok) throw new Refused(body.error);
  return body;
}

/** @returns {Promise<Status>} */
export const getStatus = () => get('status', {});

/** @type {(params: Params) => Promise<History>} */
export const getHistory = (params) => get('history', params);

/** @type {<Name extends keyof Rows>(table: Name, params: Params) => Promise<Page<Rows[Name]>>} */
export const getPage = (table, params) => get(table, params);

/** @type {<Name extends keyof Details>(detail: Name, params: Params) => Promise<Detail<Name>>} */
export const getDetail = (detail, params) => get(detail, params);
