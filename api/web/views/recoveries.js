/* All recoveries, the newest first: what happened, what it cost, and whether somebody has read it. */
import { html, useState } from '../kit.js';
import { Mark } from '../marks.js';
import { Empty, Failed, Live, Named, Time, Waiting, useReading, useTitle } from '../parts.js';
import { Link, path } from '../router.js';
import { useStore } from '../store.js';
import { day, millis, now, parse } from '../words.js';

const HEAD = ['When', 'Cluster', 'What happened', 'No writes', 'Lost', 'Acknowledged'];

/** @param {{ query: URLSearchParams }} props */
export function Recoveries({ query }) {
  const cluster = query.get('cluster') || '', active = query.get('activeOnly') === 'true';
  const seq = useStore((state) => state.seq), open = useStore((state) => state.standing?.CountUnacknowledged);
  const [pages, setPages] = useState(1);
  useTitle('Recoveries');
  return html`<div class="sheet"><header class="head"><h1>Recoveries</h1>${cluster && html`<${Link} class="pick" to="recoveries" title="Show all clusters">of ${cluster} ×</${Link}>`}${active && html`<${Link} class="pick" to="recoveries" title="Show all recoveries">only active ×</${Link}>`}</header><div class="page">
    <div role="table" class="table recoveries" aria-label="Recoveries"><div role="rowgroup"><div role="row" class="row head">${HEAD.map((text) => html`<div role="columnheader">${text}</div>`)}</div></div>
      ${Array.from({ length: pages }, (_page, i) => html`<${Page} key=${`${cluster}/${active}/${i}`} page=${i} cluster=${cluster} active=${active} fresh=${`${seq}/${open}`} more=${i === pages - 1 ? () => setPages(pages + 1) : null} />`)}</div></div></div>`;
}

/** @param {{ page: number, cluster: string, active: boolean, fresh: string, more: (() => void) | null }} props */
function Page({ page, cluster, active, fresh, more }) {
  const { value, error, again } = useReading(`v2/recoveries?page=${page}${cluster ? `&cluster=${encodeURIComponent(cluster)}` : ''}${active ? '&activeOnly=true' : ''}`, { fresh });
  if (error && !value) return html`<${Failed} error=${error} again=${again} />`;
  if (!value) return html`<${Waiting} rows=${5} />`;
  const found = /** @type {RecoveryLine[]} */ (value.Recoveries);
  if (!found.length && active) return html`<${Empty}>No recovery${cluster && ` of ${cluster}`} is active.</${Empty}>`;
  if (!found.length && !page) return html`<${Empty}>No master${cluster && ` of ${cluster}`} has been replaced yet.</${Empty}>`;
  return html`<div role="rowgroup">${found.map((one) => html`<${Row} key=${one.UID} one=${one} />`)}</div>${more && !value.IsLast && html`<p class="empty"><button class="link" onClick=${more}>Show older</button></p>`}`;
}

/** @param {{ one: RecoveryLine }} props */
function Row({ one }) {
  const time = parse(one.StartedAt), done = one.Acknowledgement, tone = done || (one.IsPlanned && one.State === 'done') ? 'ok' : one.Tone;
  const hasLost = /\d/.test(one.Lost);
  const read = () => millis(now() - parse(one.FailedAt));
  return html`<div role="row" class=${`row tone-${hasLost ? 'warn' : tone}`}>
    <div role="cell" class="c-when"><span>${day(time)}</span><${Time} at=${time} /></div>
    <div role="cell" class="c-name"><${Link} to=${path('recovery', one.UID)}>${one.ClusterAlias || one.ClusterName}</${Link}></div>
    <div role="cell" class="c-what"><${Mark} name=${hasLost ? 'warn' : tone} /><span><${Named} text=${one.Sentence} /></span></div>
    <div role="cell" class="c-gap">${one.NoWritesMs !== null ? millis(one.NoWritesMs) : one.IsOver ? '–' : html`<${Live} read=${read} />`}</div>
    <div role="cell" class="c-lost">${one.Lost || 'Unknown'}</div>
    <div role="cell" class="c-ack" title=${done ? `${done.By}: ${done.Comment}` : null}>${done ? `${done.By}: ${done.Comment}` : one.State === 'running' ? 'Running' : !one.IsOver ? html`<b class="high">Needs action</b>` : one.IsPlanned ? 'Not needed' : html`<b>Not acknowledged</b>`}</div></div>`;
}
