/* A confirmed plan is carried out. An operation is followed by its journal, which any node can read. */
import { Refusal, change, read } from '../api.js';
import { now, parse } from '../words.js';
import { withParameter } from './reading.js';

const LOOK_MS = 400;

/** What failed, with what is known about it. */
export class Failure extends Error {
  /** @param {string} message @param {Progress} progress @param {boolean} isUntouched nothing was changed @param {string} [code] as in `Refusal` */
  constructor(message, progress, isUntouched, code = '') {
    super(message);
    this.progress = progress;
    this.isUntouched = isUntouched;
    this.code = code;
  }
}

/** @param {number} ms */
const pause = (ms) => new Promise((resolve) => { setTimeout(resolve, ms); });

/** The newest operation that began since then on the same server. @param {string} route @param {number} since @returns {Promise<Operation | undefined>} */
async function find(route, since) {
  const [name, first = '', port] = route.split(/[/?]/), host = decodeURIComponent(first);
  /** @type {Operation[]} */
  const found = await read('operations');
  return found.find((one) => one.Name === name && one.InstanceKey.Hostname === host && String(one.InstanceKey.Port) === port && parse(one.StartTimestamp) >= since);
}

/** @param {Operation} operation @returns {Progress} */
const progressOf = ({ UID: uid, Steps: steps }) => ({ uid, steps, done: 0, of: 1 });

/**
 * Carry out a plan that has an id. Resolves when it has succeeded. Throws Failure.
 * @param {string} route
 * @param {string} id
 * @param {(progress: Progress) => void} report
 */
async function operate(route, id, report) {
  const since = Math.floor(now() / 1000) * 1000 - 2000;
  /** @type {Operation | undefined} */
  let latest;
  let error = /** @type {Refusal | null} */ (null), isAnswered = false;
  const reply = change(withParameter(route, `plan=${encodeURIComponent(id)}`)).catch((failure) => { error = failure; }).finally(() => { isAnswered = true; });
  /** @returns {Promise<void>} */
  const look = async () => {
    try { latest = (latest ? await read(`operations/${latest.UID}`) : await find(route, since)) || latest; } catch { /* the next look may succeed, at another node too */ }
    if (latest) report(progressOf(latest));
  };
  while (!isAnswered) {
    await Promise.race([reply, pause(LOOK_MS)]);
    if (!isAnswered) await look();
  }
  // A rebuild or a rewind is answered as soon as it has begun.
  if (!error && /^(rebuild|rewind)\//.test(route)) {
    await look();
    while (latest?.State === 'running') {
      await pause(LOOK_MS);
      await look();
    }
    if (!latest) throw new Failure('The operation has begun, but its progress cannot be read: see the audit.', { uid: '', steps: [], done: 0, of: 1 }, false);
    if (latest.State !== 'done') throw new Failure(latest.Errors.join('; '), progressOf(latest), false);
  }
  if (!error) return;
  await look();
  while (latest?.State === 'running' && (error.status === 0 || error.code === 'still-running')) {
    await pause(LOOK_MS);
    await look();
  }
  if (latest?.State === 'done') return;
  const isUntouched = !latest && error.status > 0;
  throw new Failure(error.status || latest ? error.message : `${error.message} It may have been done: look at the servers before you try again.`, latest ? progressOf(latest) : { uid: '', steps: [], done: 0, of: 1 }, isUntouched, error.code);
}

/** @param {PlanAction} action @param {ShownPlan} plan @param {PlanValues} values @param {(progress: Progress) => void} report */
export async function carryOut(action, plan, values, report) {
  const routes = await action.routes(values);
  if (plan.id) return operate(routes[0] || '', plan.id, report);
  let done = 0;
  for (const route of routes) {
    report({ uid: '', steps: [], done, of: routes.length });
    try { await change(route); } catch (error) {
      const text = error instanceof Error ? error.message : String(error), hasReply = error instanceof Refusal && error.status > 0;
      throw new Failure(routes.length > 1 ? `${done} of ${routes.length} are done. ${text}` : text, { uid: '', steps: [], done, of: routes.length }, hasReply && done === 0);
    }
    done += 1;
  }
  return undefined;
}
