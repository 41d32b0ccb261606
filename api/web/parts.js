/* Parts that all views use. */
import { html, useEffect, useLayoutEffect, useRef, useState } from './kit.js';
import { read } from './api.js';
import { Icon, Mark } from './marks.js';
import { Link, path } from './router.js';
import { get, hintOf, useStore } from './store.js';
import { clock, day, now, parse } from './words.js';

/** Names of servers are not broken at their hyphens. */
const USUAL_PORT = /(?<=[A-Za-z\d]):3306(?!\d)/g;
const NAMES = /((?:[A-Za-z0-9_]+[-.])+[A-Za-z0-9_]*\d[A-Za-z0-9_]*)/;

/** Times as logs and the API write them. */
const TIMES = /\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\dZ?/g;
const short = (/** @type {string} */ text) => `${day(parse(text)) === 'Today' ? '' : `${day(parse(text))} `}${clock(parse(text))}`;

/** A message from the node. Commands between backticks stay exact, so that they can be copied. @param {{ text: string }} props */
export const Named = ({ text }) => html`${text.split(/`(orchestray [^`]+)`/).map((part, i) => (i % 2 ? html`<code>${part}</code>` : prose(part)))}`;

/** @param {string} text */
const prose = (text) => html`${text.replace(USUAL_PORT, '').replace(TIMES, short).split(NAMES).map((part, i) => (i % 2 && part.length < 36 ? html`<span class="name">${part}</span>` : part))}`;

/** A time in UTC; its title says it in the reader's own zone. @param {{ at: number | string, seconds?: boolean, withDay?: boolean }} props */
export function Time({ at, seconds = true, withDay = false }) {
  const time = typeof at === 'string' ? parse(at) : at;
  if (!time) return html`<span>Unknown</span>`;
  return html`<time datetime=${new Date(time).toISOString()} title=${`${new Date(time).toLocaleString()} here`}>${withDay && day(time) !== 'Today' ? `${day(time)} ` : ''}${clock(time, seconds)}</time>`;
}

/** @type {Set<() => void>} */
const followers = new Set();
setInterval(() => { for (const follow of followers) follow(); }, 100);

/** A text that follows the clock. Without contact it stands still, unless it is about that. @param {{ read: () => string, always?: boolean }} props */
export function Live({ read: say, always = false }) {
  const place = useRef(/** @type {HTMLSpanElement | null} */ (null));
  const latest = useRef(say);
  latest.current = say;
  useLayoutEffect(() => {
    const follow = () => {
      const text = latest.current();
      if (place.current && place.current.textContent !== text && (always || !get().lost)) place.current.textContent = text;
    };
    followers.add(follow);
    follow();
    return () => { followers.delete(follow); };
  }, [say, always]);
  return html`<span ref=${place}></span>`;
}

/**
 * A reply of the API: read at first, when the path or `fresh` changes, and when events were missed.
 * The old value stays until the new one is there.
 * @param {string} url below /api/; '' for nothing
 * @param {{ fresh?: unknown }} [more]
 * @returns {{ value: any, error: import('./api.js').Refusal | null, again: () => void }}
 */
export function useReading(url, { fresh } = {}) {
  const epoch = useStore((state) => state.epoch);
  const [{ of, value, error }, setReply] = useState(/** @type {{ of: string, value: any, error: any }} */ ({ of: '', value: null, error: null }));
  const [tries, setTries] = useState(0);
  useEffect(() => {
    if (!url) return undefined;
    const end = new AbortController();
    read(url, end.signal).then(
      (found) => setReply({ of: url, value: found, error: null }),
      (failure) => { if (!end.signal.aborted) setReply((before) => ({ of: url, value: before.of === url ? before.value : null, error: failure })); }
    );
    return () => end.abort();
  }, [url, fresh, epoch, tries]);
  return { value: of === url ? value : null, error: of === url ? error : null, again: () => setTries((n) => n + 1) };
}

/** Rows to come, shown when they take longer than a blink. @param {{ rows?: number }} props */
export function Waiting({ rows = 5 }) {
  return html`<div class="waiting" role="status"><span class="unseen">Loading</span>${Array.from({ length: rows }, () => html`<i aria-hidden="true"></i>`)}</div>`;
}

/** @param {{ children?: any }} props */
export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;

/** What could not be read, and why. @param {{ error: Error, again?: () => void }} props */
export const Failed = ({ error, again }) => html`<div class="empty" role="alert"><${Mark} name="warn" /> <${Named} text=${error.message} /> ${again && html`<button class="link" onClick=${again}>Try again</button>`}</div>`;

/** @param {string} text the tab's, after the worst that there is */
export function useTitle(text) {
  const worst = useStore((state) => (state.lost ? '(?) No contact' : state.standing?.Title || ''));
  useEffect(() => { document.title = [/^\(/.test(worst) || !text ? worst : '', text, 'orchestray'].filter(Boolean).join(' · '); }, [worst, text]);
}

/** The head of a cluster's pages. @param {{ cluster: ClusterState, tab: 'tree' | 'rehearsal' | 'recovery' }} props */
export function ClusterHead({ cluster, tab }) {
  const hint = hintOf(cluster);
  /** @param {string} name @param {string} to @param {string} text */
  const link = (name, to, text) => html`<${Link} to=${to} aria-current=${tab === name ? 'page' : null}>${text}</${Link}>`;
  return html`<header class="head">
    <${Link} class="up" to="" aria-label="All clusters"><${Icon} name="back" /></${Link}><h1 title=${cluster.ClusterName}>${hint}</h1>
    <span class=${`state tone-${cluster.Tone}`}><${Mark} name=${cluster.Tone} />${cluster.State}</span>
    <nav class="subs" aria-label=${hint}>${link('tree', path('cluster', hint), 'Tree')}${cluster.Rank > 1 && link('rehearsal', path('rehearsal', hint), 'If the master died')}
      ${cluster.RecoveryUID && link('recovery', path('recovery', cluster.RecoveryUID), 'Last recovery')}</nav>
  </header>`;
}

/** What happened, newest first, by day. @param {{ entries: HistoryEntry[] }} props */
export function Events({ entries }) {
  return html`<div class="events">${entries.map((one, i) => {
    const time = parse(one.At), before = entries[i - 1];
    const alias = one.ClusterAlias || one.ClusterName;
    return html`${(!before || day(parse(before.At)) !== day(time)) && html`<h3>${day(time)}</h3>`}
      <p class=${`event kind-${one.Kind}`}><${Time} at=${time} /><span><${Named} text=${one.Sentence} /></span>${alias ? html`<${Link} to=${path('cluster', alias)}>${alias}</${Link}>` : html`<i></i>`}</p>`;
  })}</div>`;
}

/** For screen readers, at once. @param {string} text */
export function say(text) {
  const place = document.getElementById('say');
  if (place) place.textContent = text;
}

/** @typedef {{ id: number, text: string, action?: [string, () => void] | undefined }} Note */
/** @type {Note[]} */
let notes = [];
/** @type {Set<(notes: Note[]) => void>} */
const readers = new Set();
let id = 0;

/** A short note that goes by itself. @param {string} text @param {[string, () => void]} [action] */
export function toast(text, action) {
  const note = { id: (id += 1), text, action };
  show([...notes, note]);
  setTimeout(() => show(notes.filter((one) => one !== note)), action ? 9000 : 5000);
}

/** @param {Note[]} next */
function show(next) {
  notes = next;
  for (const reader of readers) reader(notes);
}

export function Toasts() {
  const [shown, setShown] = useState(notes);
  useEffect(() => { readers.add(setShown); return () => { readers.delete(setShown); }; }, []);
  return html`<div class="toasts" role="status">${shown.map((note) => html`<div class="toast" key=${note.id}><${Icon} name="check" /><span>${note.text}</span>
    ${note.action && html`<button class="link" onClick=${() => { show(notes.filter((one) => one !== note)); /** @type {any} */ (note.action)[1](); }}>${note.action[0]}</button>`}</div>`)}</div>`;
}

export { now };
