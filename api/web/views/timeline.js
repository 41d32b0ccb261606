/* The steps of a recovery against time. While it runs they grow; afterwards it can be played slowly. */
import { html, useEffect, useReducer, useRef, useState } from '../kit.js';
import { Icon } from '../marks.js';
import { Named } from '../parts.js';
import { plain } from '../plans/words.js';
import { get } from '../store.js';
import { millis, now } from '../words.js';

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

/** When writes stopped and went on again, in ms; null: not (yet). @param {RecoveryTimeline} timeline */
function gapOf({ Steps: steps, IsPlanned: isPlanned, State: state }) {
  const opens = steps.filter((one) => one.Phase === 'Open' && one.State === 'past').map((one) => one.EndMs ?? 0);
  const closes = steps.filter((one) => one.Phase === 'Close').map((one) => one.BeginMs).filter((ms) => ms !== null);
  const begin = isPlanned ? (closes.length ? Math.min(...closes) : null) : 0;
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
  const part = (/** @type {number} */ ms) => `${(Math.min(ms, total) / total) * 100}%`;
  const round = TICKS.find((size) => total / size <= 6) || 86400000, { begin, end } = gapOf(timeline), isOpen = end !== null && shown >= end;
  const ticks = Array.from({ length: Math.floor(total / round) + 1 }, (_, i) => i * round);
  const at = isOpen ? end : Math.min(shown, total);
  let phase = '';
  return html`<div class="chart" role="list"><div class="axis" aria-hidden="true"><span></span><span></span><span class="track">
      ${begin !== null && begin < at && html`<b class="gap" style=${{ '--x': part(begin), '--w': `${((Math.min(at, total) - begin) / total) * 100}%` }}></b>`}
      ${ticks.map((ms) => html`<i key=${ms} style=${{ '--x': part(ms) }}><span>${ms ? millis(ms) : '0'}</span></i>`)}</span><span></span></div>
    ${timeline.Steps.map((step, i) => {
      const isFirst = step.Phase !== phase;
      phase = step.Phase;
      return html`<${Row} key=${i} step=${step} isFirst=${isFirst} shown=${shown} total=${total} />`;
    })}
    ${begin !== null && (isOpen || hasCursor) && html`<div class="moment" aria-hidden="true"><span class="track"><i class=${`${isOpen ? 'opened' : 'cursor'}${at / total > 0.82 ? ' late' : ''}`} style=${{ '--x': part(at) }}>${at / total > 0.12 && html`<b>no writes</b>`}<span>${isOpen ? 'writable' : 'now'}</span></i></span></div>`}</div>`;
}

/** @param {{ step: TimelineStep, isFirst: boolean, shown: number, total: number }} props */
function Row({ step, isFirst, shown, total }) {
  const begin = step.BeginMs, isNext = begin === null || begin > shown, isNow = !isNext && (step.EndMs === null || step.EndMs > shown);
  const end = isNext ? 0 : Math.min(step.EndMs ?? shown, shown, Math.max(total, step.EndMs ?? 0)), state = isNext ? 'next' : isNow ? 'now' : 'past', isBad = step.State === 'failed' && !isNow && !isNext;
  const text = `${plain(step.Text)}${isBad && step.Error && !step.Text.includes(step.Error) ? `: ${step.Error}` : ''}`;
  return html`<div role="listitem" class=${`step ${state} phase-${step.Phase.toLowerCase()}${isBad ? ' bad' : ''}${isFirst ? ' begins' : ''}`}><span class="phase">${isFirst ? step.Phase : html`<span class="unseen">${step.Phase}</span>`}</span>
    <span class="what" title=${`${step.Name} ${text}`}>${step.Name && html`<b>${step.Name}</b> `}<${Named} text=${text} /></span>
    <span class="track" aria-hidden="true">${begin !== null && !isNext && html`<i style=${{ '--x': `${(begin / total) * 100}%`, '--w': `max(3px, ${((end - begin) / total) * 100}%)` }}></i>`}</span>
    <span class="took">${isNext ? html`<span class="unseen">not yet</span>` : millis(end - (begin || 0))}</span></div>`;
}
