/* One box for clusters and servers. `/` from anywhere; before anything is typed it lists the servers with problems. */
import { html, useEffect, useRef, useState } from '../kit.js';
import { read } from '../api.js';
import { Icon, Mark } from '../marks.js';
import { go, path } from '../router.js';
import { get, hintOf, isSame, useStore } from '../store.js';
import { many } from '../words.js';

const PAUSE_MS = 120;

/** @typedef {{ to: string, name: string, about: string, tone: string, word: string }} Hit */

/** @param {any} server an instance of the released API @returns {Hit} */
function hitOf(server) {
  const { Hostname, Port } = server.Key;
  const lag = server.SecondsBehindMaster;
  const worst = (get().clusters || []).flatMap((cluster) => cluster.Findings).find((finding) => finding.Severity !== 'info' && isSame(finding.InstanceKey, server.Key));
  return {
    to: path('cluster', server.SuggestedClusterAlias || server.ClusterName, Hostname, Port), name: server.InstanceAlias || `${Hostname}${Port === 3306 ? '' : `:${Port}`}`,
    about: [server.DataCenter, server.FlavorName, server.Version].filter(Boolean).join(' · '), tone: !server.IsLastCheckValid || worst?.Severity === 'critical' ? 'down' : worst ? 'warn' : 'ok',
    word: !server.IsLastCheckValid ? 'no answer' : worst && server.Problems?.length ? server.Problems[0].replace(/_/g, ' ') : server.MasterKey?.Hostname ? (lag?.Valid ? `${lag.Int64} s` : '') : 'master'
  };
}

export function Search() {
  const clusters = useStore((state) => state.clusters);
  const [text, setText] = useState('');
  const [servers, setServers] = useState(/** @type {{ of: string | null, hits: Hit[] }} */ ({ of: null, hits: [] }));
  const [isOpen, setOpen] = useState(false);
  const [chosen, setChosen] = useState(0);
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const words = text.toLowerCase().trim().split(/\s+/).filter(Boolean);
  const wanted = text.trim();

  useEffect(() => {
    if (!isOpen) return undefined;
    const end = new AbortController();
    const timer = setTimeout(() => {
      read(wanted ? `search?s=${encodeURIComponent(wanted)}&tags=true` : 'problems', end.signal).then((found) => setServers({ of: wanted, hits: found.map(hitOf) }), () => { /* the clusters are found without it */ });
    }, PAUSE_MS);
    return () => { clearTimeout(timer); end.abort(); };
  }, [wanted, isOpen]);
  useEffect(() => { // an old address of orchestrator
    const asked = new URLSearchParams(location.search).get('search');
    if (asked) { setText(asked); setOpen(true); input.current?.focus(); }
  }, []);

  const found = (clusters || []).filter((one) => words.every((word) => `${one.ClusterAlias} ${one.ClusterName} ${one.State}`.toLowerCase().includes(word)));
  const hits = !words.length ? (wanted === servers.of ? servers.hits.slice(0, 12) : []) : [
    ...found.slice(0, 6).map((one) => ({ to: path('cluster', hintOf(one)), name: hintOf(one), about: many(one.CountInstances, 'server'), tone: one.Tone, word: one.State })),
    ...servers.hits.slice(0, 12 - Math.min(6, found.length))];
  const current = Math.min(chosen, hits.length - 1);
  const shown = isOpen && (words.length > 0 || hits.length > 0);
  const waits = servers.of !== wanted;

  /** @param {Hit} hit */
  const open = (hit) => { setText(''); setOpen(false); input.current?.blur(); go(hit.to); };
  /** @param {number} step */
  const choose = (step) => {
    const next = (current + step + hits.length) % (hits.length || 1);
    setChosen(next);
    document.getElementById(`hit-${next}`)?.scrollIntoView({ block: 'nearest' });
  };
  const press = (/** @type {KeyboardEvent} */ event) => {
    const hit = hits[current];
    if (event.key === 'ArrowDown') choose(1);
    else if (event.key === 'ArrowUp') choose(-1);
    else if (event.key === 'Enter' && hit && shown) open(hit);
    else if (event.key === 'Escape') { setText(''); setOpen(false); input.current?.blur(); } else return;
    event.preventDefault();
  };
  return html`<div class="search" role="search"><${Icon} name="search" />
    <input ref=${input} type="search" id="search" role="combobox" aria-expanded=${String(shown)} aria-controls="found" aria-autocomplete="list" aria-activedescendant=${shown && hits.length ? `hit-${current}` : null}
      placeholder="Find a cluster or server" aria-label="Find a cluster or server" autocomplete="off" spellcheck=${false} autocapitalize="off" value=${text}
      onInput=${(/** @type {any} */ event) => { setText(event.target.value); setChosen(0); setOpen(true); }} onFocus=${() => setOpen(true)} onBlur=${() => setOpen(false)} onKeyDown=${press} />
    <kbd aria-hidden="true">/</kbd>
    <div class="found" hidden=${!shown}>
      <div id="found" role="listbox" aria-label="Found">${shown && hits.map((hit, i) => html`<div role="option" key=${hit.to} id=${`hit-${i}`} class=${`tone-${hit.tone}`} aria-selected=${String(i === current)}
        onPointerDown=${(/** @type {Event} */ event) => { event.preventDefault(); open(hit); }}><${Mark} name=${hit.tone} /><b title=${hit.name}>${hit.name}</b><span>${hit.about}</span><i>${hit.word}</i></div>`)}</div>
      <p role="status">${!words.length ? `${many(servers.hits.length, 'server')} with a problem` : hits.length ? `${many(found.length, 'cluster')}, ${waits ? 'servers are looked for' : many(servers.hits.length, 'server')}` : waits ? 'Looking' : 'No match. You can also search by tag, version or server id.'}</p>
    </div>
  </div>`;
}
