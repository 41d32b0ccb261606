/* The plan of an action, as the server makes it in a dry run. */
import { change } from '../api.js';
import { useEffect, useState } from '../kit.js';
import { get, isSame } from '../store.js';
import { named, plain } from './words.js';

/** As the tree calls it. @param {Key} key */
const nameOf = (key) => get().tree?.servers.find((one) => isSame(one.InstanceKey, key))?.Name || named(key);

/** @param {Plan['Steps']} steps @param {(key: Key) => string} [nameOfServer] @returns {ShownStep[]} */
export function stepsOf(steps, nameOfServer = nameOf) {
  /** @type {Map<string, ShownStep>} */
  const found = new Map();
  for (const { Number: number, Stage: stage, InstanceKey: key, Description: given } of steps) {
    const text = plain(given);
    const same = found.get(`${stage} ${text}`);
    if (same) {
      same.names.push(nameOfServer(key));
      same.numbers.push(number);
    } else found.set(`${stage} ${text}`, { names: key.Port ? [nameOfServer(key)] : [], text: text.charAt(0).toUpperCase() + text.slice(1), numbers: [number] });
  }
  return [...found.values()];
}

/** @param {string} route @param {string} parameter */
export const withParameter = (route, parameter) => `${route}${route.includes('?') ? '&' : '?'}${parameter}`;

/** @param {PlanAction} action @returns {ShownPlan} */
const known = (action) => ({
  id: '', title: action.title, verb: action.verb, isDestructive: Boolean(action.isDanger), gist: action.gist || '', steps: [], checks: [], notes: [], undo: action.undo || '', command: ''
});

/** @param {PlanAction} action @param {PlanValues} values @param {AbortSignal} signal @returns {Promise<ShownPlan>} */
async function readPlan(action, values, signal) {
  if (!action.isPlanned) return { ...known(action), ...(await action.planOf?.()) };
  const [route = ''] = await action.routes(values);
  /** @type {Plan} */
  const found = (await change(withParameter(route, 'dry-run=true'), signal)).Details;
  return {
    id: found.Id, title: found.Title || action.title, verb: action.isDanger ? action.verb : found.Verb || action.verb, isDestructive: found.IsDestructive || Boolean(action.isDanger),
    gist: found.Cost, steps: stepsOf(found.Steps), checks: found.Checks, notes: found.Notes, undo: found.Undo, command: found.Command
  };
}

/**
 * The plan, or why it is refused; both null while it is asked for. It is asked for anew when a value changes it.
 * @param {PlanAction} action
 * @param {PlanValues} values
 * @returns {{ plan: ShownPlan | null, refusal: Error | null, again: () => void }}
 */
export function usePlan(action, values) {
  const [{ plan, refusal }, setFound] = useState(/** @type {{ plan: ShownPlan | null, refusal: Error | null }} */ ({ plan: action.isPlanned || action.planOf ? null : known(action), refusal: null }));
  const [tries, setTries] = useState(0);
  const asked = action.isPlanned ? JSON.stringify(values) : '';
  useEffect(() => {
    if (!action.isPlanned && !action.planOf) return undefined;
    const end = new AbortController();
    readPlan(action, values, end.signal).then(
      (found) => { if (!end.signal.aborted) setFound({ plan: found, refusal: null }); },
      (error) => { if (!end.signal.aborted) setFound({ plan: null, refusal: error }); }
    );
    return () => end.abort();
  }, [asked, tries]);
  return { plan, refusal, again: () => { setFound({ plan: null, refusal: null }); setTries((n) => n + 1); } };
}
