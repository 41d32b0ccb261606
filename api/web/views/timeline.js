/* The steps of a recovery against time. While it runs they grow; afterwards it can be played slowly. */
import { html, useEffect, useReducer, useRef, useState } from '../kit.js';
import { Icon } from '../marks.js';
import { Named } from '../parts.js';
import { plain } from '../plans/words.js';
import { get } from '../store.js';
import { millis, now } from '../words.js';

/** @typedef {Omit<TimelineStep, 'Phase'> & { Phase: TimelineStep['Phase'] | 'Detect' }} ChartStep */

const REPLAY_MS = 9000;
const TICKS = [10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10000, 20000, 60000, 120000, 300000, 600000, 3600000];

/** The latest moment that its steps tell of. @param {RecoveryTimeline} timeline */
const reached = ({ Steps: steps, Evidence: seen }) => Math.max(0, ...steps.map((one) => one.EndMs ?? one.BeginMs ?? 0), ...seen.map((one) => one.AfterMs));

/** Ms since its begin, by the last report and the clock since then. @param {RecoveryTimeline} timeline @param {number} began */
export function useElapsed(timeline, began) {
  const report = useRef({ of: /** @type {RecoveryTimeline | null} */ (null), ms: 0, at: 0 });
  if (report.current.of !== timeline) {
    const known = reached(timeline), byClock = began ? now() - began : 0; // its begin is cut to seconds
    report.current = { of: timeline, ms: Math.max(known, byClock - 1000), at: Date.now() };
  }
  return () => (timeline.State === 'running' ? report.current.ms + Math.max(0, (get().lost || Date.now()) - report.current.at) : reached(timeline));
}

/** The page counts time from the last contact with a failed master, as its outage does. @param {RecoveryTimeline} timeline */
export const leadOf = (timeline) => (timeline.IsPlanned ? 0 : timeline.DetectionMs);

/** When writes stopped and went on again, in ms since the recovery began; null: not (yet). @param {RecoveryTimeline} timeline */
function gapOf({ Steps: steps, IsPlanned: isPlanned, State: state, NoWritesMs: quiet, DetectionMs: detection }) {
  if (!isPlanned && quiet !== null) return { begin: -detection, end: quiet - detection };
  const opens = steps.filter((one) => one.Phase === 'Open' && one.State === 'past').map((one) => one.EndMs ?? 0);
  const closes = steps.filter((one) => one.Phase === 'Close').map((one) => one.BeginMs).filter((ms) => ms !== null);
  const begin = isPlanned ? (closes.length ? Math.min(...closes) : null) : -detection;
  return { begin: state === 'refused' ? null : begin, end: opens.length ? Math.max(...opens) : null };
}

/** @param {{ timeline: RecoveryTimeline, elapsed: () => number }} props */
export function Timeline({ timeline, elapsed }) {
  const [, again] = useReducer((/** @type {number} */ n, /** @type {void} */ _) => n + 1, 0);
  const [playing, setPlaying] = useState(0);
  const isRunning = timeline.State === 'running', length = Math.max(1, reached(timeline));
  const speed = length / REPLAY_MS, played = playing ? (performance.now() - playing) * speed : null;
  useEffect(() => {
    if (!isRunning && !playing) return undefined;
    const timer = setInterval(() => { if (playing && (performance.now() - playing) * speed >= length) setPlaying(0); else again(); }, playing ? 40 : 100);
    return () => clearInterval(timer);
  }, [isRunning, playing, speed, length]);
  const shown = played ?? (isRunning ? elapsed() : Infinity);
  return html`<section><h3>${isRunning ? 'Steps so far' : 'Steps'}${!isRunning && timeline.Steps.length > 0 && length < 5000 && html`<button class="link" onClick=${() => setPlaying(playing ? 0 : performance.now())}><${Icon} name=${playing ? 'close' : 'replay'} />${playing ? 'Show all' : 'Replay slowly'}</button>`}</h3>
    ${timeline.Steps.length ? html`<${Chart} timeline=${timeline} shown=${shown} total=${isRunning ? Math.max(shown * 1.12, length, 1) : length} hasCursor=${isRunning || played !== null} />` : html`<p class="none">${isRunning ? 'Nothing yet.' : 'Its steps were not recorded.'}</p>`}</section>`;
}

/** @param {{ timeline: RecoveryTimeline, shown: number, total: number, hasCursor: boolean }} props */
function Chart({ timeline, shown, total, hasCursor }) {
  const { begin, end } = gapOf(timeline), isOpen = end !== null && shown >= end, lead = leadOf(timeline);
  const from = -Math.min(lead, 4 * total), span = total - from; // a long wait would leave no room for the steps
  const share = (/** @type {number} */ ms) => (Math.max(from, Math.min(ms, total)) - from) / span, part = (/** @type {number} */ ms) => `${share(ms) * 100}%`;
  const round = TICKS.find((size) => span / size <= 6) || 86400000, first = Math.ceil((from + lead) / round);
  const ticks = Array.from({ length: Math.floor((total + lead) / round) - first + 1 }, (_, i) => (first + i) * round);
  const at = isOpen ? end : Math.min(shown, total);
  /** @type {ChartStep[]} */
  const detection = lead ? [{ InstanceKey: { Hostname: '', Port: 0 }, Phase: 'Detect', Name: timeline.FailedName, Text: 'Last contact, until the recovery begins', State: 'past', BeginMs: -lead, EndMs: 0, Error: '' }] : [];
  let phase = '';
  return html`<div class="chart" role="list"><div class="axis" aria-hidden="true"><span></span><span></span><span class="track">
      ${begin !== null && begin < at && html`<b class="gap" style=${{ '--x': part(begin), '--w': `${(share(at) - share(begin)) * 100}%` }}></b>`}
      ${ticks.map((ms) => html`<i key=${ms} style=${{ '--x': part(ms - lead) }}><span>${ms ? millis(ms) : '0'}</span></i>`)}</span><span></span></div>
    ${[...detection, ...timeline.Steps].map((step, i) => {
      const isFirst = step.Phase !== phase;
      phase = step.Phase;
      return html`<${Row} key=${i} step=${step} isFirst=${isFirst} shown=${shown} share=${share} />`;
    })}
    ${begin !== null && (isOpen || hasCursor) && html`<div class="moment" aria-hidden="true"><span class="track"><i class=${`${isOpen ? 'opened' : 'cursor'}${share(at) > 0.91 ? ' late' : ''}`} style=${{ '--x': part(at) }}>${share(at) > 0.12 && html`<b>no writes</b>`}<span>${isOpen ? 'writable' : 'now'}</span></i></span></div>`}</div>`;
}

/** @param {{ step: TimelineStep, isFirst: boolean, shown: number, share: (ms: number) => number }} props */
function Row({ step, isFirst, shown, share }) {
  const begin = step.BeginMs, isNext = begin === null || begin > shown, isNow = !isNext && (step.EndMs === null || step.EndMs > shown);
  const end = isNext ? 0 : Math.min(step.EndMs ?? shown, shown), state = isNext ? 'next' : isNow ? 'now' : 'past', isBad = step.State === 'failed' && !isNow && !isNext;
  const text = `${plain(step.Text)}${isBad && step.Error && !step.Text.includes(step.Error) ? `: ${step.Error}` : ''}`;
  return html`<div role="listitem" class=${`step ${state} phase-${step.Phase.toLowerCase()}${isBad ? ' bad' : ''}${isFirst ? ' begins' : ''}`}><span class="phase">${isFirst ? step.Phase : html`<span class="unseen">${step.Phase}</span>`}</span>
    <span class="what" title=${`${step.Name} ${text}`}>${step.Name && html`<b>${step.Name}</b> `}<${Named} text=${text} /></span>
    <span class="track" aria-hidden="true">${begin !== null && !isNext && html`<i style=${{ '--x': `${share(begin) * 100}%`, '--w': `max(3px, ${(share(end) - share(begin)) * 100}%)` }}></i>`}</span>
    <span class="took">${isNext ? html`<span class="unseen">not yet</span>` : millis(end - (begin || 0))}</span></div>`;
}
