/* All clusters: is something broken, and what would happen if the next master died. */
import { html, useEffect, useMemo, useRef, useState } from '../kit.js';
import { askStanding, useStandingAct } from '../frame/standing.js';
import { Icon, Mark } from '../marks.js';
import { Empty, Events, Waiting, useReading, useTitle } from '../parts.js';
import { Link, go, path } from '../router.js';
import { hintOf, useStore, useWhyNot } from '../store.js';
import { COLUMNS, ONLY, arranged, fits } from './overview/order.js';
import { Row } from './overview/row.js';

const WIDE = window.matchMedia('(min-width: 1640px)');

/** What was chosen stays while other views are looked at, and stands in the address for others. */
const chosen = { sort: 'state', isDown: false, only: 'all', text: '' };

/** @param {URLSearchParams} query */
function choiceOf(query) {
  const sort = query.get('sort') || '', only = query.get('show') || '', text = query.get('text') || '';
  if (!sort && !only && !text) return chosen;
  return Object.assign(chosen, { sort: COLUMNS.some(({ name }) => name === sort) ? sort : 'state', isDown: query.has('down'), only: only in ONLY ? only : 'all', text });
}

function address() {
  const { sort, isDown, only, text } = chosen;
  const parts = { ...(only !== 'all' && { show: only }), ...(text && { text }), ...(sort !== 'state' && { sort }), ...(isDown && { sort, down: '' }) };
  const query = new URLSearchParams(parts).toString();
  return query ? `clusters?${query}` : 'clusters';
}

/** @param {{ query: URLSearchParams }} props */
export function Overview({ query }) {
  const clusters = useStore((state) => state.clusters);
  const [{ sort, isDown, only, text }, setChoice] = useState(() => ({ ...choiceOf(query) }));
  const choose = (/** @type {Partial<typeof chosen>} */ change) => { setChoice({ ...Object.assign(chosen, change) }); go(address(), { replace: true, quietly: true }); };
  useTitle('');
  useEffect(() => { if (query.has('discover')) void askStanding('discover'); }, []);

  const held = useRef({ pointer: false, focus: false }).current;
  const [, settle] = useState(0);
  const order = useRef({ by: '', ids: /** @type {string[]} */ ([]) });
  const shown = useMemo(() => (clusters || []).filter((one) => ONLY[only]?.(one) && fits(one, text)), [clusters, only, text]);
  const by = [sort, isDown, only, text].join();
  const rows = arranged(shown, sort, isDown, (held.pointer || held.focus) && order.current.by === by ? order.current.ids : null);
  order.current = { by, ids: rows.map((one) => one.ClusterId || one.ClusterName) };
  const hold = (/** @type {'pointer' | 'focus'} */ by, /** @type {boolean} */ is) => { if (held[by] !== is) { held[by] = is; if (!is) settle((n) => n + 1); } };

  if (!clusters) return html`<div class="overview"><${Waiting} rows=${8} /></div>`;
  if (!clusters.length) return html`<div class="overview"><${Nothing} /></div>`;
  const pick = (/** @type {string} */ name, /** @type {any} */ kids) => html`<button class=${`pick pick-${name}`} aria-pressed=${String(only === name)} onClick=${() => choose({ only: only === name ? 'all' : name })}>${kids}</button>`;
  const howMany = (/** @type {string} */ name) => clusters.filter((one) => ONLY[name]?.(one)).length;
  return html`<div class="overview">
    <${Summary} clusters=${clusters} pick=${pick} howMany=${howMany} />
    <div class="split"><div class="main">
      <div class="bar">
        <div class="picks" role="group" aria-label="Show">${pick('all', html`All <b>${clusters.length}</b>`)}${pick('look', html`Needs attention <b>${howMany('look')}</b>`)}${pick('fine', html`OK <b>${howMany('fine')}</b>`)}</div>
        <${Discover} />
        <input type="search" class="filter" placeholder="Filter" aria-label="Filter the list" value=${text} onInput=${(/** @type {any} */ event) => choose({ text: event.target.value })} />
        <label class="sorter"><span class="unseen">Sort by</span><select value=${sort} onChange=${(/** @type {any} */ event) => choose({ sort: event.target.value, isDown: false })}>${COLUMNS.map(({ name, title }) => html`<option value=${name}>${title}</option>`)}</select></label>
      </div>
      <div role="table" aria-label="Clusters" class="table clusters" onPointerMove=${(/** @type {PointerEvent} */ event) => hold('pointer', event.pointerType === 'mouse')} onPointerLeave=${() => hold('pointer', false)}>
        <div role="rowgroup"><div role="row" class="row head">${COLUMNS.map(({ name, title }) => html`<div role="columnheader" class=${`c-${name}`} aria-sort=${sort === name ? (isDown ? 'descending' : 'ascending') : null}>
          <button onClick=${() => choose({ sort: name, isDown: sort === name && !isDown })}>${title}${sort === name && html`<${Icon} name="sort" />`}</button></div>`)}</div></div>
        <div class="rows" role="rowgroup" onFocusIn=${() => hold('focus', true)} onFocusOut=${() => hold('focus', false)}>${rows.map((one) => html`<${Row} key=${one.ClusterId || one.ClusterName} cluster=${one} />`)}</div>
      </div>
      ${!rows.length && html`<${Empty}>No cluster matches. <button class="link" onClick=${() => choose({ text: '', only: 'all' })}>Show all</button></${Empty}>`}
      <p class="foot"><${Discover} /></p>
    </div><${Feed} /></div>
  </div>`;
}

/** @param {{ clusters: ClusterState[], pick: (name: string, kids: any) => any, howMany: (name: string) => number }} props */
function Summary({ clusters, pick, howMany }) {
  const standing = useStore((state) => state.standing);
  const act = useStandingAct();
  const kinds = ['safe', 'loss', 'none'];
  const ticks = clusters.length > 60
    ? kinds.filter(howMany).map((kind) => html`<i class=${kind} style=${{ '--n': String(howMany(kind)) }}></i>`)
    : kinds.flatMap((kind) => Array.from({ length: howMany(kind) }, () => html`<i class=${kind}></i>`));
  return html`<section class="summary">
    <div><h1 class=${standing?.Tone === 'down' ? 'tone-down' : ''}>${standing ? html`<${Linked} text=${standing.Headline} clusters=${clusters} />` : '\u00a0'}</h1><p>${standing && html`<${Linked} text=${standing.Detail} clusters=${clusters} />`}</p></div>
    <p class="acting"><${Link} to="nodes">Leader: <b>${standing?.ActingNode || 'none'}</b>${standing?.Term ? `, term ${standing.Term}` : ''}</${Link}>${act && html`<button onClick=${act.run} disabled=${Boolean(act.why)}>Recovery <b>${act.isOn ? 'on' : 'off'}</b></button>`}</p>
    <div class="readiness"><h2>If a master died now</h2><div class="ticks" aria-hidden="true">${ticks}</div>
      <div class="picks">${pick('safe', html`<${Mark} name="safe" /><b>${howMany('safe')}</b> lose nothing`)}${pick('loss', html`<${Mark} name="loss" /><b>${howMany('loss')}</b> risk writes`)}${pick('none', html`<${Mark} name="none" /><b>${howMany('none')}</b> no successor`)}</div></div>
  </section>`;
}

/** A sentence in which the clusters that it names are links. @param {{ text: string, clusters: ClusterState[] }} props */
function Linked({ text, clusters }) {
  const names = new Map(clusters.filter((one) => one.Rank < 6).map((one) => [hintOf(one), one]));
  return html`${text.split(/([\w.:-]*[\w-])/).map((part) => {
    const cluster = names.get(part);
    return cluster ? html`<${Link} to=${cluster.Rank < 2 && cluster.RecoveryUID ? path('recovery', cluster.RecoveryUID) : path('cluster', part)}>${part}</${Link}>` : part;
  })}`;
}

function Discover() {
  const why = useWhyNot();
  return html`<button class="button small" disabled=${Boolean(why)} title=${why || 'Watch another cluster'} onClick=${() => askStanding('discover')}>Discover…</button>`;
}

const Nothing = () => html`<${Empty}>No cluster is known yet. Name one server of a cluster, and the others are found from it. <${Discover} /></${Empty}>`;

/** What happened lately, where there is room for it. */
function Feed() {
  const [isWide, setWide] = useState(WIDE.matches);
  useEffect(() => {
    const follow = () => setWide(WIDE.matches);
    WIDE.addEventListener('change', follow);
    return () => WIDE.removeEventListener('change', follow);
  }, []);
  const { value } = useReading(isWide ? 'v2/audit' : '', { fresh: useStore((state) => state.seq) });
  return isWide && html`<aside class="feed" aria-label="What happened"><h2>What happened</h2>${value && html`<${Events} entries=${value.Entries.slice(0, 14)} />`}</aside>`;
}
