/* The nodes of orchestray: the leader, past leaders, and how well each polls the servers. */
import { html } from '../kit.js';
import { Curve, Mark } from '../marks.js';
import { Failed, Named, Time, Waiting, useReading, useTitle } from '../parts.js';
import { useStore } from '../store.js';
import { clock, count, now, parse } from '../words.js';

const DAY_MS = 864e5;
const MINUTES = 60;

/** @param {{}} _ */
export function Nodes(_) {
  const term = useStore((state) => `${state.standing?.ActingNode}/${state.standing?.Term}/${state.standing?.IsHealthy}`), minute = useStore((state) => state.standing?.Time.slice(0, 16));
  const { value, error, again } = useReading('v2/nodes', { fresh: `${term}/${minute}` });
  useTitle('Nodes');
  const found = /** @type {Nodes | null} */ (value);
  return html`<div class="sheet"><header class="head"><h1>Nodes</h1></header><div class="page nodes">${found ? html`<${Found} found=${found} />` : error ? html`<${Failed} error=${error} again=${again} />` : html`<${Waiting} rows=${10} />`}</div></div>`;
}

/** @param {{ found: Nodes }} props */
function Found({ found }) {
  const { ActingNode: acting, Sentence: sentence } = found, warnings = useStore((state) => state.standing?.Warnings) || [], trouble = useStore((state) => state.standing?.Error);
  const isFine = found.Tone === 'ok' || found.Tone === 'done';
  return html`<section class=${`verdict ${isFine ? 'safe' : 'none'} tone-${found.Tone}`} role="status"><h2><${Mark} name=${isFine ? 'done' : found.Tone} /><span>${acting && sentence.startsWith(acting) ? html`<b>${acting}</b>${sentence.slice(acting.length)}` : sentence}</span></h2>
      <p><${Named} text=${found.Detail} /></p>
      <dl class="figures">${found.Term > 0 && html`<div><dt>Term</dt><dd>${found.Term}</dd></div>`}${found.Since && html`<div><dt>Since</dt><dd><${Time} at=${found.Since} seconds=${false} withDay /></dd></div>`}<div><dt>Setup</dt><dd>${found.Setup}</dd></div><div><dt>Servers</dt><dd>${count(found.CountInstances)}</dd></div></dl></section>
    ${(trouble || warnings.length > 0) && html`<section><h3>What this node reports</h3><ul class="points">${[trouble, ...warnings].filter(Boolean).map((text) => html`<li class="tone-warn"><${Mark} name="warn" /><div><span><${Named} text=${String(text)} /></span></div></li>`)}</ul></section>`}
    ${found.Terms.length > 0 && html`<section><h3>Leader history</h3><${Terms} found=${found} /></section>`}
    <section><h3>Polling of ${count(found.CountInstances)} servers<span>last hour</span></h3><div class="watchers">${found.Nodes.map((node) => html`<${Watcher} key=${`${node.Name} ${node.Host}`} node=${node} />`)}</div></section>`;
}

/** A lane for each node, with its terms of the last seven days. @param {{ found: Nodes }} props */
function Terms({ found }) {
  const until = now(), from = Math.floor(until / DAY_MS - 6) * DAY_MS, part = (/** @type {number} */ time) => ((Math.max(time, from) - from) / (until - from)) * 100;
  const days = Array.from({ length: Math.ceil((until - from) / DAY_MS) }, (_, i) => from + i * DAY_MS), terms = found.Terms;
  const names = [...new Set([...found.Nodes.map((one) => one.Name), ...terms.map((one) => one.Node)])];
  return html`<div class="terms"><div class="lane days" aria-hidden="true"><span></span><span class="track">${days.map((time) => html`<i key=${time} style=${{ '--x': `${part(time)}%` }}>${part(time) < 94 && html`<span>${new Date(time).toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric', timeZone: 'UTC' })}</span>`}</i>`)}</span></div>
    ${names.map((name) => html`<div class="lane" key=${name}><b title=${name}>${name}</b><span class="track">${terms.map((term, i) => {
      const end = terms[i + 1] ? parse(terms[i + 1]?.BeganAt) : until, begin = parse(term.BeganAt), width = part(end) - part(begin), isNow = end === until;
      const text = `Term ${term.Term} from ${new Date(begin).toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric', timeZone: 'UTC' })} ${clock(begin, false)}${term.Reason ? `: ${term.Reason}` : ''}`;
      return term.Node === name && end > from && html`<i key=${term.Term} role="img" aria-label=${text} title=${text} class=${`${isNow ? 'current' : ''}${width < 4 && !isNow ? ' short' : ''}`} style=${{ '--x': `min(${part(begin)}%, 100% - 24px)`, '--w': `max(${isNow ? 24 : 5}px, ${width}%)` }}><span>${term.Term}</span></i>`;
    })}</span></div>`)}</div>`;
}

/** @param {{ node: NodeState }} props */
function Watcher({ node }) {
  const minutes = (node.Minutes || []).slice(-MINUTES), polls = minutes.reduce((sum, one) => sum + one.Polls, 0), failed = minutes.reduce((sum, one) => sum + one.Failed, 0);
  const median = middle(minutes.map((one) => one.MedianMs)), slow = Math.max(0, ...minutes.map((one) => one.P99Ms)), answered = polls ? ((polls - failed) / polls) * 100 : 0;
  const worst = minutes.reduce((/** @type {PollMinute | null} */ most, one) => (one.Failed > (most?.Failed || 0) ? one : most), null);
  return html`<article><header><${Mark} name=${node.Tone} /><b>${node.Name}</b>${node.Acts && html`<span class="role">leader</span>`}<i title=${node.Host}>${[node.Host !== node.Name && node.Host, node.Version || 'version unknown', node.IsThis && 'this page'].filter(Boolean).join(' · ')}</i></header>
    ${node.Sentence && html`<p class=${`about tone-${node.Tone}`}><${Named} text=${node.Sentence} /></p>`}
    ${node.Minutes === null ? html`<p class="about">Its polling figures are on its own page.</p>` : !minutes.length ? html`<p class="about">Statistics appear after the first minute.</p>` : html`
      <${Plot} title="Successful polls" figure=${`${answered > 99.95 || !failed ? Math.round(answered) : Math.min(99.9, answered).toFixed(1)} %`} values=${minutes.map((one) => (one.Polls ? ((one.Polls - one.Failed) / one.Polls) * 100 : null))} top=${110} note=${failed && worst ? `${count(failed)} of ${count(polls)} failed, most at ${clock(parse(worst.At), false)}` : `All of ${count(polls)}`} />
      <${Plot} title="Poll time, median" figure=${`${number(median)} ms`} values=${minutes.map((one) => one.MedianMs)} top=${Math.max(...minutes.map((one) => one.MedianMs)) * 1.2 || 1} note="median of each minute" />
      <${Plot} title="Poll time, p99" figure=${`${number(middle(minutes.map((one) => one.P99Ms)))} ms`} values=${minutes.map((one) => one.P99Ms)} top=${slow * 1.1 || 1} note=${`${number(slow)} ms at worst`} />`}</article>`;
}

/** @param {number[]} values */
const middle = (values) => [...values].sort((a, b) => a - b)[Math.floor(values.length / 2)] || 0;
/** @param {number} value */
const number = (value) => (value < 10 ? value.toFixed(1) : count(Math.round(value)));

/** @param {{ title: string, figure: string, values: (number | null)[], top: number, note: string }} props */
const Plot = ({ title, figure, values, top, note }) => html`<figure class="plot"><figcaption><span>${title}</span><b>${figure}</b></figcaption><${Curve} values=${values} top=${top} width=${300} height=${44} label=${`${title}, last hour: ${figure}`} /><p>${note}</p></figure>`;
