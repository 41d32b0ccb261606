/* The one dialog for every change: what, what it costs, numbered steps, checks, the way back; then Confirm or Cancel.
   Its steps tick while they run. What the server refuses is shown here, where it was asked for. */
import { change } from '../api.js';
import { html, useEffect, useRef, useState } from '../kit.js';
import { Icon, Mark } from '../marks.js';
import { Named, Waiting, toast } from '../parts.js';
import { useWhyNot } from '../store.js';
import { list } from '../words.js';
import { Field } from './fields.js';
import { showModal } from './modal.js';
import { usePlan } from './reading.js';
import { Failure, carryOut } from './running.js';
import { rememberOwner, sentence } from './words.js';

/** @param {PlanAction} action */
export function openPlan(action) {
  const open = { is: true };
  showModal((close) => html`<${PlanDialog} action=${action} close=${close} open=${open} />`, () => { open.is = false; });
}

/** @param {{ title: string, why: string, isUntouched?: boolean, children?: any }} props */
const Refused = ({ title, why, isUntouched, children }) => html`<h2 id="plan-title">${title}</h2>
  <div class="refusal" role="alert"><${Mark} name="none" /><p><${Named} text=${why} /></p></div>${children}${isUntouched && html`<p class="note">Nothing was changed.</p>`}`;

/** @param {{ action: PlanAction, close: () => void, open: { is: boolean } }} props */
function PlanDialog({ action, close, open }) {
  const [values, setValues] = useState(action.values || {});
  const { plan, refusal, again } = usePlan(action, values);
  const [progress, setProgress] = useState(/** @type {Progress | null} */ (null));
  const [failure, setFailure] = useState(/** @type {Failure | null} */ (null));
  const [isStale, setStale] = useState(false);
  const locked = useWhyNot();
  const go = useRef(/** @type {HTMLButtonElement | null} */ (null)), cancel = useRef(/** @type {HTMLButtonElement | null} */ (null));
  useEffect(() => {
    if (plan && !plan.isDestructive && document.activeElement === cancel.current) go.current?.focus();
  }, [plan]);

  /** @param {Event} event */
  async function confirm(event) {
    event.preventDefault();
    if (!plan || progress) return;
    rememberOwner(values.owner || '');
    setProgress({ uid: '', steps: [], done: 0, of: 1 });
    try {
      await carryOut(action, plan, values, (found) => { if (open.is) setProgress(found); });
      if (open.is) close();
      const back = action.back;
      toast(typeof action.done === 'string' ? action.done : action.done(values), back && ['Undo…', () => openPlan(back())]);
    } catch (error) {
      const found = error instanceof Failure ? error : new Failure(String(error), { uid: '', steps: [], done: 0, of: 1 }, false);
      if (open.is && found.isUntouched && found.code === 'plan-changed') {
        setProgress(null);
        setStale(true);
        again();
      } else if (open.is) { setFailure(found); setProgress(null); } else toast(`${plan.title}: ${outcomeOf(found)}.`, ['See why', () => openFailure(plan, found)]);
    }
  }
  /** Those that only add to a plan stand below it. @param {boolean} areTicks */
  const fields = (areTicks) => (action.fields || []).filter((field) => (field.kind === 'check') === areTicks).map((field, i) => html`<${Field} key=${field.name} field=${field} value=${values[field.name] || ''} isFirst=${i === 0 && !areTicks}
    set=${(/** @type {string} */ value) => setValues({ ...values, [field.name]: value })} />`);
  const anew = () => { setFailure(null); again(); };
  /** It only plans again: the plan then states the loss, and must still be confirmed. @param {Error} error */
  const acceptLoss = (error) => 'code' in error && error.code === 'needs-accept-loss'
    && html`<button type="button" class="button danger" onClick=${() => { setValues({ ...values, 'accept-loss': 'true' }); anew(); }}>Accept the loss…</button>`;

  if (failure && plan) return html`<div class="plan"><${Failed} plan=${plan} failure=${failure} /><div class="doing">${acceptLoss(failure)}<button type="button" class="button" onClick=${anew}>${action.isPlanned ? 'Plan again' : 'Back'}</button><button type="button" class="button primary" autofocus onClick=${close}>Close</button></div></div>`;
  if (refusal) return html`<div class="plan"><${Refused} title=${action.title} why=${refusal.message} isUntouched=${true} /><div class="doing">${acceptLoss(refusal)}<button type="button" class="button" onClick=${anew}>Try again</button><button type="button" class="button primary" autofocus onClick=${close}>Close</button></div></div>`;
  return html`<form class=${`plan${progress ? ' running' : ''}`} onSubmit=${confirm}>
    <h2 id="plan-title">${plan?.title || action.title}</h2>
    ${isStale && html`<p class="noted tone-warn" role="status"><${Mark} name="warn" /><span>The topology has changed meanwhile, and nothing was done. ${plan ? 'This is the plan now.' : ''}</span></p>`}
    ${plan ? html`${plan.gist && html`<p class="gist"><${Named} text=${plan.gist} /></p>`}` : html`<${Waiting} rows=${4} />`}
    ${!progress && fields(false)}
    ${plan && html`<${Steps} steps=${plan.steps} progress=${progress} />
      ${plan.checks.length > 0 && !progress && html`<ul class="checks" aria-label="Checked">${plan.checks.map((text) => html`<li><${Icon} name="check" /><span><${Named} text=${sentence(text)} /></span></li>`)}</ul>`}
      ${plan.notes.map((text) => html`<p class="noted tone-warn"><${Mark} name="warn" /><span><${Named} text=${sentence(text)} /></span></p>`)}
      ${plan.undo && html`<p class="note"><${Named} text=${plan.undo} /></p>`}${!progress && fields(true)}`}
    ${locked && !progress && html`<p class="refusal"><${Mark} name="warn" /><span>${locked}</span></p>`}
    ${plan && !progress && html`<${Command} text=${plan.command || action.command?.(values) || ''} />`}
    ${progress ? html`<${Doing} id=${action.id} progress=${progress} close=${close} />` : html`<div class="doing">
      <button type="button" class="button" ref=${cancel} autofocus=${!action.fields || action.fields[0]?.kind === 'check'} onClick=${close}>Cancel</button>
      <button type="submit" class=${`button ${plan?.isDestructive || action.isDanger ? 'danger' : 'primary'}`} ref=${go} disabled=${Boolean(!plan || locked)}>${plan?.verb || action.verb}</button></div>`}
  </form>`;
}

/** @param {{ text: string }} props */
const Command = ({ text }) => text && html`<code class="command" title="The equivalent command">${text.split(/ (?=-)/).map((part, i) => html`${i ? ' ' : ''}<span>${part}</span>`)}</code>`;

/** Each number is that of a step until it runs. @param {{ steps: ShownStep[], progress: Progress | null }} props */
function Steps({ steps, progress }) {
  if (!steps.length) return progress && progress.of > 1 ? html`<p class="note" role="status">${progress.done} of ${progress.of} done</p>` : null;
  const states = new Map((progress?.steps || []).map((one) => [one.Number, one]));
  return html`<ol class="steps">${steps.map(({ names, text, numbers }) => {
    const found = numbers.map((number) => states.get(number)).filter((one) => one !== undefined);
    const bad = found.find((one) => one.State === 'failed'), past = found.length > 0 && found.every((one) => one.State === 'done');
    const state = bad ? 'bad' : past ? 'past' : found.some((one) => one.State === 'running' || one.State === 'done') ? 'now' : '';
    return html`<li class=${state} aria-current=${state === 'now' ? 'step' : null}>
      ${names.length > 0 && html`<b title=${names.length > 3 ? names.join(', ') : null}><${Named} text=${names.length > 3 ? `${names.length} servers` : list(names)} /></b> `}<${Named} text=${text} />
      ${past && html`<span class="unseen">, done</span>`}${bad && html`<span class="why"><${Named} text=${bad.Message} /></span>`}</li>`;
  })}</ol>`;
}

/** @param {{ id: string, progress: Progress, close: () => void }} props */
function Doing({ id, progress, close }) {
  const isFinal = ['rebuild', 'rewind'].includes(id); // these cannot be rolled back
  const [text, setText] = useState('');
  const running = progress.steps.find((one) => one.State === 'running');
  const end = async () => {
    setText(isFinal ? 'Stopping. Deleted data is not restored.' : 'It stops before its next step and rolls back.');
    try { await change(`cancel-operation/${progress.uid}`); } catch (error) { setText(error instanceof Error ? error.message : ''); }
  };
  return html`<p class="note" role="status">${text || (isFinal && running && sentence(running.Message)) || 'Running. It continues if you close this dialog.'}</p>
    <div class="doing">${progress.uid && html`<button type="button" class="button" disabled=${Boolean(text)} onClick=${end}>${isFinal ? `Stop the ${id}` : 'Stop and roll back'}</button>`}
    <button type="button" class="button" autofocus onClick=${close}>Close</button></div>`;
}

/** @param {Failure} failure */
const outcomeOf = (failure) => (failure.isUntouched ? 'refused' : failure.message.includes('cancelled by ') ? 'cancelled' : 'failed');

/** Which step failed, and what became of the others. @param {{ plan: ShownPlan, failure: Failure }} props */
const Failed = ({ plan, failure }) => html`<${Refused} title=${`${plan.title}: ${outcomeOf(failure)}`} why=${failure.message} isUntouched=${failure.isUntouched}>
  ${failure.progress.steps.length > 0 && html`<ol class="steps">${failure.progress.steps.map((one) => html`<li class=${one.State === 'failed' ? 'bad' : one.State === 'done' ? 'past' : ''}><${Named} text=${one.Message} /></li>`)}</ol>`}</${Refused}>`;

/** @param {ShownPlan} plan @param {Failure} failure */
const openFailure = (plan, failure) => showModal((close) => html`<div class="plan"><${Failed} plan=${plan} failure=${failure} /><div class="doing"><button type="button" class="button primary" autofocus onClick=${close}>Close</button></div></div>`);
