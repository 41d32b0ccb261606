/* What the page knows, and the one stream that keeps it current. */
import { useEffect, useReducer, useRef } from './kit.js';
import { address, read } from './api.js';
import { setClock } from './words.js';

/**
 * @typedef {object} State
 * @property {Session | null} session
 * @property {Standing | null} standing
 * @property {ClusterState[] | null} clusters null until they are known
 * @property {Tree | null} tree
 * @property {Record<string, any>} recoveries timelines by UID, of those that ran while the page was open
 * @property {number} lost since when there is no contact, in ms of this browser; 0: there is
 * @property {boolean} isOutdated the node was updated: this is the page of the version before
 * @property {number} epoch grows when events were missed: what was read before is old
 * @property {number} seq of the last event: something happened
 */

/** @type {State} */
let state = { session: null, standing: null, clusters: null, tree: null, recoveries: {}, lost: 0, isOutdated: false, epoch: 0, seq: 0 };

const SILENCE_MS = 3000;
const RETRY_MS = 1000;
/** A tab that nobody looks at gives its stream back, and is read now and then. */
const AT_REST_MS = 20000;
const AT_REST_POLL_MS = 15000;
const PAINT_MS = 250;

/** @type {Set<() => void>} */
const listeners = new Set();
let painted = 0;
let planned = 0;

export const get = () => state;

/** Values on the page change at most four times a second. @param {Partial<State>} changes @param {boolean} [atOnce] */
export function set(changes, atOnce = false) {
  state = { ...state, ...changes };
  if (planned && !atOnce) return;
  clearTimeout(planned);
  planned = window.setTimeout(paint, atOnce ? 0 : Math.max(0, painted + PAINT_MS - performance.now()));
}

function paint() {
  planned = 0;
  painted = performance.now();
  for (const listener of [...listeners]) listener();
}

/**
 * A part of the state; the component is drawn again when that part changes.
 * @template T
 * @param {(state: State) => T} select
 * @returns {T}
 */
export function useStore(select) {
  const [, again] = useReducer((/** @type {number} */ n, /** @type {void} */ _) => n + 1, 0);
  const value = select(state);
  const shown = useRef({ select, value });
  shown.current = { select, value };
  useEffect(() => {
    const check = () => { if (!Object.is(shown.current.select(state), shown.current.value)) again(); };
    listeners.add(check);
    check();
    return () => { listeners.delete(check); };
  }, []);
  return value;
}

/** Why the user can change nothing now; empty if they can. */
export function whyNot({ lost, session } = state) {
  if (lost) return 'There is no contact with orchestray.';
  if (session && !session.MayChange) return session.WhyNot || `${session.User || 'You'} may look, and not change anything.`;
  return '';
}
export const useWhyNot = () => useStore(whyNot);

/** @param {Key} a @param {Key} b */
export const isSame = (a, b) => a.Port === b.Port && a.Hostname === b.Hostname;

/** By alias, name or the address of a server of it. @param {string} hint */
export const clusterOf = (hint) => (state.clusters || []).find((one) => one.ClusterAlias === hint || one.ClusterName === hint || one.ClusterId === hint);

/** What stands for a cluster in addresses. @param {ClusterState} cluster */
export const hintOf = (cluster) => cluster.ClusterAlias || cluster.ClusterName;

// ------------------------------------------------------------------------------------------------ stream

/** @type {EventSource | null} the one in use */
let stream = null;
/** @type {EventSource | null} the next one, until its first event */
let opening = null;
let openedAt = 0;
let heard = performance.now();
let watched = '';

/** Let the servers of this cluster arrive too; '' for none. @param {string} hint */
export function watch(hint) {
  if (hint === watched) return;
  watched = hint;
  if (state.tree && state.tree.hint !== hint) set({ tree: null });
  open();
}

function open() {
  opening?.close();
  const source = new EventSource(address(`v2/stream${watched ? `?cluster=${encodeURIComponent(watched)}` : ''}`));
  opening = source;
  openedAt = performance.now();
  /** @type {Record<string, (data: any) => void>} */
  const readers = { standing, clusters, servers, recovery, reset };
  for (const [name, reader] of Object.entries(readers)) {
    source.addEventListener(name, (event) => { if (live(source)) reader(JSON.parse(event.data)); });
  }
  source.addEventListener('event', (event) => { if (live(source)) set({ seq: Number(event.lastEventId) || state.seq + 1 }); });
  source.addEventListener('error', () => { // it is opened again here, sooner than the browser would
    source.close();
    if (source === opening) opening = null;
    if (source === stream) stream = null;
  });
}

/** Whether an event of this stream counts. The first one of a new stream ends the old one. @param {EventSource} source */
function live(source) {
  if (source === opening) {
    stream?.close();
    [stream, opening] = [source, null];
  }
  if (source !== stream) return false;
  contact();
  return true;
}

/** The node has said something. After a silence, what was read before it is old. */
function contact() {
  heard = performance.now();
  if (!state.lost) return;
  set({ lost: 0, epoch: state.epoch + 1 }, true);
  void readSession();
}

/** @param {Standing} data */
function standing(data) {
  setClock(data.Time);
  set({ standing: data });
}

/** @param {{ IsComplete: boolean, Clusters: ClusterState[], Gone: string[] }} data */
function clusters({ IsComplete, Clusters, Gone }) {
  const found = merged(IsComplete ? [] : state.clusters || [], Clusters, (one) => one.ClusterName, Gone);
  const tree = state.tree && { ...state.tree, cluster: found.find((one) => isOf(one, /** @type {Tree} */ (state.tree).cluster)) || state.tree.cluster };
  set({ clusters: found, tree });
}

/** A cluster's name changes with its master. @param {ClusterState} a @param {ClusterState} b */
const isOf = (a, b) => (a.ClusterId && b.ClusterId ? a.ClusterId === b.ClusterId : a.ClusterName === b.ClusterName);

/** @param {{ IsComplete: boolean, Servers: ServerState[], Gone: string[] }} data */
function servers({ IsComplete, Servers, Gone }) {
  if (!state.tree) return;
  set({ tree: { ...state.tree, servers: merged(IsComplete ? [] : state.tree.servers, Servers, (one) => `${one.InstanceKey.Hostname}:${one.InstanceKey.Port}`, Gone) } });
}

/** @param {{ UID: string, Timeline: any }} data */
const recovery = ({ UID, Timeline }) => set({ recoveries: { ...state.recoveries, [UID]: Timeline } });

const reset = () => set({ epoch: state.epoch + 1 });

/**
 * @template T
 * @param {T[]} known
 * @param {T[]} changed
 * @param {(one: T) => string} nameOf
 * @param {string[]} gone
 */
function merged(known, changed, nameOf, gone) {
  const all = new Map(known.map((one) => [nameOf(one), one]));
  for (const one of changed) all.set(nameOf(one), one);
  for (const name of gone || []) all.delete(name);
  return [...all.values()];
}

/** Read the tree that is shown; then its changes follow by themselves. @param {string} hint @param {AbortSignal} [signal] */
export async function readTree(hint, signal) {
  const { Cluster, Servers } = await read(`v2/clusters/${encodeURIComponent(hint)}/tree`, signal);
  if (!signal?.aborted) set({ tree: { hint, cluster: Cluster, servers: Servers } }, true);
  watch(hint);
}

async function readSession() {
  try {
    const session = await read('v2/session');
    setClock(session.Time);
    set({ session, isOutdated: Boolean(state.session && state.session.Version !== session.Version) || state.isOutdated }, true);
  } catch { /* tried again with the next contact */ }
}

/** Try again at once. */
export function connect() {
  open();
  if (!state.session) void readSession();
}

let polledAt = 0;

/** Without a stream: some proxies hold it back, and browsers allow six connections to all tabs together. */
async function poll() {
  polledAt = performance.now();
  try {
    const { Standing: now, Clusters: all } = await read('v2/overview');
    contact();
    standing(now);
    clusters({ IsComplete: true, Clusters: all, Gone: [] });
    if (!state.tree || document.hidden) return;
    const { Servers } = await read(`v2/clusters/${encodeURIComponent(state.tree.hint)}/tree`);
    servers({ IsComplete: true, Servers, Gone: [] });
  } catch { /* it stays lost */ }
}

/** Keeps what is known current for as long as the page is open. */
export function begin() {
  let hiddenSince = 0;
  connect();
  setInterval(() => {
    const time = performance.now();
    hiddenSince = document.hidden ? hiddenSince || time : 0;
    if (hiddenSince && time - hiddenSince > AT_REST_MS) { // its title is still read
      stream?.close();
      opening?.close();
      stream = opening = null;
      if (time - polledAt > AT_REST_POLL_MS) void poll();
      return;
    }
    const isSilent = time - heard > SILENCE_MS;
    if (isSilent && !state.lost) set({ lost: Date.now() - (time - heard) }, true);
    if (stream && !isSilent) return;
    if (time - openedAt > (opening ? SILENCE_MS : RETRY_MS)) connect();
    if (time - Math.max(polledAt, heard) > RETRY_MS) void poll();
  }, 250);
  document.addEventListener('visibilitychange', () => {
    if (document.hidden || stream) return;
    heard = performance.now();
    connect();
  });
}
