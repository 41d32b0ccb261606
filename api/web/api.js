/* Requests to the API of the node that serves this page. */

const ROOT = new URL('../api/', document.baseURI).pathname;

/** How long a reply may take. A change waits for its servers. */
const READ_MS = 15000;
const CHANGE_MS = 600000;

/** A reply that is no success: its message is the server's, in words. */
export class Refusal extends Error {
  /** @param {string} message @param {number} status 0 if there was no reply @param {unknown} [details] @param {string} [code] the reply's `ErrorCode` */
  constructor(message, status, details, code = '') {
    super(message);
    this.name = 'Refusal';
    this.status = status;
    this.details = details;
    this.code = code;
  }
}

/** @param {string} path below /api/ */
export const address = (path) => ROOT + path;

/**
 * @param {string} path below /api/
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export const read = (path, signal) => send(path, { signal }, READ_MS);

/**
 * A change: the reply is orchestrator's envelope. Other web sites cannot send its header.
 * @param {string} path below /api/
 * @param {AbortSignal} [signal]
 * @returns {Promise<Envelope>}
 */
export const change = (path, signal) => send(path, { method: 'POST', headers: { 'X-Orchestray': 'page' }, signal }, CHANGE_MS);

/**
 * @param {string} path
 * @param {{ method?: string, headers?: Record<string, string>, signal?: AbortSignal | undefined }} how
 * @param {number} limit
 */
async function send(path, { signal, ...how }, limit) {
  const end = new AbortController();
  const timer = setTimeout(() => end.abort(), limit);
  signal?.addEventListener('abort', () => end.abort());
  try {
    const reply = await fetch(address(path), { ...how, signal: end.signal, credentials: 'same-origin' });
    const text = await reply.text();
    const value = parsed(text);
    if (reply.ok && value !== undefined && value?.Code !== 'ERROR') return value;
    throw new Refusal(value?.Message || (text.length < 300 && !text.startsWith('<') && text.trim()) || `The node replied ${reply.status}.`, reply.status, value?.Details, value?.ErrorCode);
  } catch (error) {
    if (error instanceof Refusal) throw error;
    if (signal?.aborted) throw error;
    throw new Refusal(end.signal.aborted ? 'The node did not reply in time.' : 'The node is unreachable.', 0);
  } finally {
    clearTimeout(timer);
  }
}

/** @param {string} text */
function parsed(text) {
  try { return JSON.parse(text); } catch { return undefined; }
}
