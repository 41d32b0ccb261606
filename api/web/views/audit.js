/* What happened, by day. The filter stands in the address. */
import { html, useEffect, useRef, useState } from '../kit.js';
import { read } from '../api.js';
import { Empty, Events, Failed, Waiting, useReading, useTitle } from '../parts.js';
import { go } from '../router.js';
import { useStore } from '../store.js';
import { clock, now, parse } from '../words.js';

/** @type {[string, string][]} */
const KINDS = [['', 'All'], ['recovery', 'Recoveries'], ['finding', 'Findings'], ['change', 'Manual changes'], ['node', 'Nodes']];
const PARAMETERS = ['kind', 'text', 'cluster', 'from', 'until'];

/** @param {{ query: URLSearchParams }} props */
export function Audit({ query }) {
  const isKept = useStore((state) => state.session?.IsAuditKept !== false), seq = useStore((state) => state.seq);
  const [text, setText] = useState(query.get('text') || '');
  useTitle('Audit');
  const given = PARAMETERS.map((name) => [name, query.get(name) || '']).filter(([, value]) => value), asked = new URLSearchParams(given).toString();
  /** @param {Record<string, string>} values */
  const set = (values) => {
    const next = new URLSearchParams([...given.filter(([name = '']) => !(name in values)), ...Object.entries(values).filter(([, value]) => value)]);
    go(`audit${next.size ? `?${next}` : ''}`, { replace: true, quietly: true });
  };
  useEffect(() => {
    const timer = setTimeout(() => { if (text.trim() !== (query.get('text') || '')) set({ text: text.trim() }); }, 250);
    return () => clearTimeout(timer);
  }, [text]);
  const [isBetween, setBetween] = useState(Boolean(query.get('from') || query.get('until')));
  /** @param {string} choice */
  const choose = (choice) => {
    setBetween(choice === 'between');
    if (choice !== 'between') set({ from: choice && new Date(now() - Number(choice) * 36e5).toISOString().replace(/\.\d+/, ''), until: '' });
  };
  const kind = query.get('kind') || '', cluster = query.get('cluster') || '';
  return html`<div class="sheet"><header class="head"><h1>Audit</h1></header><div class="page audit">
    <div class="bar"><div class="picks" role="group" aria-label="Show">${KINDS.map(([name, title]) => html`<button class="pick" aria-pressed=${String(kind === name)} onClick=${() => set({ kind: name })}>${title}</button>`)}
      ${cluster && html`<button class="pick" aria-pressed="true" title="Show all clusters" onClick=${() => set({ cluster: '' })}>${cluster} ×</button>`}</div>
      <select class="filter when" aria-label="Time" value=${isBetween ? 'between' : query.get('from') ? 'since' : ''} onChange=${(/** @type {any} */ event) => choose(event.target.value)}>
        <option value="">Any time</option>${query.get('from') && !isBetween && html`<option value="since">Since ${clock(parse(query.get('from')), false)}</option>`}<option value="1">Last hour</option><option value="24">Last 24 hours</option><option value="168">Last 7 days</option><option value="between">Between …</option></select>
      <input type="search" class="filter" placeholder="Filter" aria-label="Filter the audit" value=${text} onInput=${(/** @type {any} */ event) => setText(event.target.value)} /></div>
    ${isBetween && html`<div class="range"><${Moment} label="From" value=${query.get('from') || ''} set=${(/** @type {string} */ value) => set({ from: value })} /><${Moment} label="Until" value=${query.get('until') || ''} set=${(/** @type {string} */ value) => set({ until: value })} /><span>UTC</span></div>`}
    <h2 class="unseen">What happened</h2>${isKept ? html`<${Entries} key=${asked} asked=${asked} fresh=${seq} />` : html`<${Empty}>The audit is not kept: AuditToBackendDB is off in the configuration.</${Empty}>`}</div></div>`;
}

/** In UTC, as everything here. @param {{ label: string, value: string, set: (value: string) => void }} props */
const Moment = ({ label, value, set }) => html`<label><span>${label}</span><input type="datetime-local" value=${value.replace(/Z$/, '').slice(0, 16)} onChange=${(/** @type {any} */ event) => set(event.target.value && `${event.target.value}:00Z`)} /></label>`;

/** @param {HistoryEntry} one */
const nameOf = (one) => `${one.Id}/${one.At}/${one.Sentence}`;

/** @param {{ asked: string, fresh: number }} props */
function Entries({ asked, fresh }) {
  const { value, error, again } = useReading(`v2/audit${asked ? `?${asked}` : ''}`, { fresh });
  const [older, setOlder] = useState(/** @type {{ entries: HistoryEntry[], before: string } | null} */ (null)), [refused, setRefused] = useState(/** @type {Error | null} */ (null));
  const isHere = useRef(true);
  useEffect(() => () => { isHere.current = false; }, []);
  if (error && !value) return html`<${Failed} error=${error} again=${again} />`;
  if (!value) return html`<${Waiting} rows=${10} />`;
  const newest = /** @type {HistoryEntry[]} */ (value.Entries), known = new Set(newest.map(nameOf));
  const entries = [...newest, ...(older?.entries || []).filter((one) => !known.has(nameOf(one)))], before = older ? older.before : value.Before;
  const more = async () => {
    setRefused(null);
    try {
      const found = await read(`v2/audit?${asked ? `${asked}&` : ''}before=${encodeURIComponent(before)}`);
      if (isHere.current) setOlder({ entries: [...(older?.entries || []), ...found.Entries], before: found.Before });
    } catch (failure) { if (isHere.current) setRefused(/** @type {Error} */ (failure)); }
  };
  if (!entries.length) return html`<${Empty}>${asked ? html`No entry matches. <button class="link" onClick=${() => go('audit', { replace: true })}>Show all</button>` : 'Nothing happened yet.'}</${Empty}>`;
  return html`<${Events} entries=${entries} />${refused ? html`<${Failed} error=${refused} again=${more} />` : before && html`<p class="empty"><button class="link" onClick=${more}>Show older</button></p>`}`;
}
