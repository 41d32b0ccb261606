/* The operations that are running, whoever requested them, with their progress and a way to stop them. */
import { html, useEffect, useState } from '../kit.js';
import { change } from '../api.js';
import { Mark } from '../marks.js';
import { Named, useReading } from '../parts.js';
import { useStore, useWhyNot } from '../store.js';

const POLL_MS = 1000;
const MAX_SHOWN = 5;

export function Operations() {
  const uids = useStore((state) => state.standing?.RunningOperations) || [];
  return uids.length > 0 && html`<section class="operations" aria-label="Running operations">
    ${uids.slice(0, MAX_SHOWN).map((uid) => html`<${Operation} key=${uid} uid=${uid} />`)}
    ${uids.length > MAX_SHOWN && html`<p>${uids.length - MAX_SHOWN} more are running.</p>`}</section>`;
}

/** It appears after the first interval, so that short operations do not flicker. @param {{ uid: string }} props */
function Operation({ uid }) {
  const [round, setRound] = useState(0), [isConfirming, setConfirming] = useState(false), [reply, setReply] = useState('');
  const locked = useWhyNot();
  const { value, error } = useReading(round ? `operations/${uid}` : '', { fresh: round });
  useEffect(() => {
    const timer = setTimeout(() => setRound((n) => n + 1), POLL_MS);
    return () => clearTimeout(timer);
  }, [value, error]);
  const operation = /** @type {Operation | null} */ (value);
  if (operation?.State !== 'running') return null;
  const { Name: name, InstanceKey: key, Steps: steps } = operation;
  const step = steps.find((one) => one.State === 'running'), done = steps.filter((one) => one.State === 'done').length;
  const effect = name === 'rebuild' ? 'Deleted data is not restored.' : 'Its changes are rolled back.';
  const stop = () => {
    setConfirming(false);
    change(`cancel-operation/${uid}`).then(() => setReply('Stopping.'), (failure) => setReply(failure.message));
  };
  return html`<p class="tone-run"><${Mark} name="run" />
    <span><b><${Named} text=${`${name} of ${key.Hostname}:${key.Port}`} /></b>, ${done} of ${steps.length} steps done. <${Named} text=${isConfirming ? effect : reply || (step ? `Now: ${step.Message}` : '')} /></span>
    ${isConfirming && html`<button class="button small danger" onClick=${stop}>Stop it</button>`}
    <button class="button small" disabled=${Boolean(locked)} title=${locked || null} onClick=${() => setConfirming(!isConfirming)}>${isConfirming ? 'Let it run' : 'Stop…'}</button></p>`;
}
