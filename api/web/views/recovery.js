/* One recovery: what it did or does, each step in time, on what evidence, and what is left for a person to do. */
import { html, useState } from '../kit.js';
import { change } from '../api.js';
import { Icon, Mark } from '../marks.js';
import { ClusterHead, Failed, Live, Named, Time, Waiting, say, toast, useReading, useTitle } from '../parts.js';
import { ask, force } from '../plans/index.js';
import { sentence } from '../plans/words.js';
import { Link } from '../router.js';
import { clusterOf, isSame, useStore, useWhyNot } from '../store.js';
import { clock, millis, now, parse } from '../words.js';
import { SmallTree } from './recovery_tree.js';
import { Timeline, leadOf, useElapsed } from './timeline.js';

/** @param {{ params: { uid: string } }} props */
export function Recovery({ params: { uid } }) {
  const live = useStore((state) => /** @type {RecoveryTimeline | undefined} */ (state.recoveries[uid])), seq = useStore((state) => state.seq);
  const masters = useStore((state) => state.standing?.Headline); // an outage can end without this recovery
  const { value, error, again } = useReading(`v2/recoveries/${encodeURIComponent(uid)}`, { fresh: `${seq}/${live?.State}/${masters}` });
  const found = /** @type {RecoveryExplanation | null} */ (value);
  const timeline = found && live && found.Timeline.State === 'running' ? live : found?.Timeline;
  const cluster = useStore(() => found && (clusterOf(found.ClusterId) || clusterOf(found.ClusterAlias) || clusterOf(found.ClusterName))); // its name changes with its master
  useTitle(found ? `Recovery of ${found.ClusterAlias || found.ClusterName}` : 'Recovery');
  const name = found ? found.ClusterAlias || found.ClusterName : '';
  const head = cluster ? html`<${ClusterHead} cluster=${cluster} tab="recovery" />` : html`<header class="head"><${Link} class="up" to="recoveries" aria-label="All recoveries"><${Icon} name="back" /></${Link}><h1>${name || 'Recovery'}</h1></header>`;
  return html`<div class="sheet">${head}${error && !found ? html`<div class="page"><${Failed} error=${error} again=${again} /></div>`
    : found && timeline ? html`<${Told} key=${uid} found=${found} timeline=${timeline} again=${again} />` : html`<div class="page"><${Waiting} rows=${10} /></div>`}</div>`;
}

/** The verdict's look. */
const LOOKS = { running: 'run', done: 'safe', refused: 'none' };
const MARKS = { running: 'run', done: 'done', refused: 'down' };

/** @param {{ found: RecoveryExplanation, timeline: RecoveryTimeline, again: () => void }} props */
function Told({ found, timeline, again }) {
  const { State: state, IsPlanned: isPlanned, SuccessorName: successor, FailedName: failed } = timeline;
  const began = parse(found.StartTimestamp), elapsed = useElapsed(timeline, began), [, bold = '', rest = timeline.Sentence] = successor && timeline.Sentence.startsWith(successor) ? ['', successor, timeline.Sentence.slice(successor.length)] : [];
  const errors = state === 'refused' ? found.OtherErrors : found.Errors; // the refusal is the reason, which stands above
  const { IsOver: isOver, NoWritesMs: quiet } = timeline, failedAt = parse(timeline.FailedAt), isDoubtful = state === 'done' && !timeline.IsLossless;
  const [look, mark] = isDoubtful ? ['loss', 'warn'] : state === 'refused' && isOver ? ['loss', 'pause'] : [LOOKS[state], MARKS[state]];
  return html`<div class="page recovery">
    <div class="opening">
      <section class=${`verdict ${look}`} role="status"><h2><${Mark} name=${mark} /><span>${bold && html`<b>${bold}</b>`}<${Named} text=${rest} /></span></h2>${timeline.Reason && html`<p><${Named} text=${timeline.Reason} /></p>`}
        <dl class="figures">
          ${(quiet !== null || !isOver) && !(isPlanned && quiet === null) && html`<div class=${isOver ? '' : 'going'}><dt>No writes for</dt><dd>${quiet !== null ? millis(quiet) : html`<${Live} read=${() => millis(state === 'refused' ? now() - failedAt : began - failedAt + elapsed())} />`}</dd></div>`}
          ${timeline.Lost && html`<div><dt>Lost</dt><dd>${timeline.Lost}</dd></div>`}
          <div><dt>${isPlanned ? 'Requested' : 'Last contact'}</dt><dd><${Time} at=${failedAt} withDay /></dd></div>
          <div><dt>Leader</dt><dd>${timeline.Node || 'Unknown'}${timeline.Term > 0 && `, term ${timeline.Term}`}</dd></div></dl></section>
      ${isOver && (!isPlanned || parse(timeline.BlockedUntil) > now()) && html`<${Acknowledging} found=${found} timeline=${timeline} again=${again} />`}</div>
    ${timeline.WaysOut.length > 0 && html`<${WaysOut} found=${found} timeline=${timeline} />`}
    <${Timeline} timeline=${timeline} elapsed=${elapsed} />
    <div class="thirds">
      <section><h3>Evidence</h3>${timeline.Evidence.length ? html`<ul class="seen">${timeline.Evidence.map((one) => html`<li><time>+${millis(one.AfterMs + leadOf(timeline))}</time><span><${Named} text=${sentence(one.Text)} /></span></li>`)}</ul>` : html`<p class="none">Nothing was recorded.</p>`}
        ${timeline.Hooks.length > 0 && html`<h3>Hook output</h3>${timeline.Hooks.map((one) => html`<div class="hook"><b>${one.Name}</b><span class=${one.ExitCode === 0 ? '' : 'high'}>${one.ExitCode === null ? 'failed' : `exit ${one.ExitCode}`}${one.TookMs !== null && `, ${millis(one.TookMs)}`}</span>${one.Output && html`<code tabindex="0">${one.Output}</code>`}</div>`)}`}</section>
      <section class="trees"><${SmallTree} servers=${timeline.Before} successor=${successor} title="Before" />
        ${timeline.After.length > 0 && html`<${SmallTree} servers=${timeline.After} successor=${successor} title=${state === 'running' ? 'As planned' : 'After'} />`}</section>
      ${timeline.LostTransactions && html`<section><h3>${successor ? 'Lost transactions' : 'Transactions that no reachable replica had'}</h3><ul class="points"><li class="tone-warn"><${Mark} name="warn" /><code tabindex="0">${timeline.LostTransactions}</code></li></ul></section>`}
      ${errors.length > 0 && html`<section><h3>Errors</h3><ul class="points">${errors.map((text) => html`<li class="tone-down"><${Mark} name="down" /><code tabindex="0">${text}</code></li>`)}</ul></section>`}
    </div>
    <p class="unseen">${failed && `The server that failed: ${failed}`}</p></div>`;
}

/** @param {{ found: RecoveryExplanation, timeline: RecoveryTimeline, again: () => void }} props */
function Acknowledging({ found, timeline, again }) {
  const [comment, setComment] = useState(''), [refused, setRefused] = useState(''), [isSent, setSent] = useState(false);
  const locked = useWhyNot(), done = timeline.Acknowledgement, until = parse(timeline.BlockedUntil);
  if (done) return html`<section class="acked"><${Mark} name="done" /><div><p>${done.Comment || 'Acknowledged.'}</p><span>${done.By}${done.At && html`, <${Time} at=${done.At} seconds=${false} withDay />`}</span></div></section>`;
  /** @param {Event} event */
  const send = async (event) => {
    event.preventDefault();
    setSent(true);
    setRefused('');
    try {
      await change(`ack-recovery/uid/${encodeURIComponent(found.UID)}?comment=${encodeURIComponent(comment.trim())}`);
      toast('Acknowledged. The cluster can fail over automatically again.');
      document.getElementById('main')?.focus({ preventScroll: true });
      again();
    } catch (error) {
      setRefused(error instanceof Error ? error.message : String(error));
      setSent(false);
      say('Not acknowledged.');
    }
  };
  return html`<form class="ack" onSubmit=${send}><label for="comment"><b>Acknowledge</b> ${until > now() ? `The next automatic failover of this cluster is blocked until ${clock(until, false)} or until acknowledged.` : 'Record that this failover has been reviewed.'}</label>
    <div><textarea id="comment" rows="1" required maxlength="2000" placeholder="Cause and follow-up" value=${comment} disabled=${Boolean(locked)} onInput=${(/** @type {any} */ event) => setComment(event.target.value)}></textarea>
    <button class="button primary" disabled=${Boolean(locked) || isSent} title=${locked || null}>Acknowledge</button></div>${refused && html`<p class="high" role="alert"><${Named} text=${refused} /></p>`}${locked && html`<p class="note">${locked}</p>`}</form>`;
}

/** Nobody was promoted: a person has to decide. @param {{ found: RecoveryExplanation, timeline: RecoveryTimeline }} props */
function WaysOut({ found, timeline }) {
  const locked = useWhyNot(), mayChange = useStore((state) => state.session?.MayChange !== false);
  return html`<section class="choices"><h3>What you can do</h3><ol>${timeline.WaysOut.map(({ Text: text, Detail: detail, ForceKey: key }) => html`<li><div><b><${Named} text=${text} /></b><p><${Named} text=${detail} /></p></div>
    ${key.Port > 0 && mayChange && html`<button class="button danger-line" disabled=${Boolean(locked)} title=${locked || null} onClick=${() => ask(force(found.FailedKey, key, timeline.Before.find((one) => isSame(one.InstanceKey, key))?.Name || key.Hostname))}>Force…</button>`}</li>`)}</ol></section>`;
}

