/* One cluster: its tree, and beside it what is known about the cluster or the chosen server. */
import { html, useCallback, useEffect, useRef, useState } from '../kit.js';
import { ClusterHead, Failed, Waiting, useTitle } from '../parts.js';
import { go, path } from '../router.js';
import { readTree, useStore, watch } from '../store.js';
import { Canvas } from '../tree/canvas.js';
import { idOf } from '../tree/layout.js';
import { Outline } from '../tree/outline.js';
import { AboutCluster } from './cluster/about.js';
import { AboutServer } from './cluster/server.js';
import { usePlans } from './cluster/parts.js';

const PHONE = window.matchMedia('(max-width: 720px)');

/** @param {{ params: Record<string, string> }} props */
export function Cluster({ params }) {
  const hint = params.hint || '', chosen = params.host ? `${params.host}:${params.port}` : '';
  const tree = useStore((state) => state.tree);
  const epoch = useStore((state) => state.epoch);
  const [error, setError] = useState(/** @type {Error | null} */ (null));
  const [center, setCenter] = useState('');
  const [isPhone, setPhone] = useState(PHONE.matches);
  const [tries, setTries] = useState(0);
  const plans = usePlans();
  const panel = useRef(/** @type {HTMLElement | null} */ (null));
  useTitle(params.host || hint);
  useEffect(() => {
    const end = new AbortController();
    readTree(hint, end.signal).then(() => setError(null), (failure) => { if (!end.signal.aborted) setError(failure); });
    return () => end.abort();
  }, [hint, epoch, tries]);
  useEffect(() => {
    const follow = () => setPhone(PHONE.matches);
    PHONE.addEventListener('change', follow);
    return () => { PHONE.removeEventListener('change', follow); watch(''); };
  }, []);
  useEffect(() => { panel.current?.scrollTo(0, 0); }, [chosen]);
  useEffect(() => setCenter(''), [hint]);
  const choose = useCallback((/** @type {ServerState | null} */ one) => {
    go(one ? path('cluster', hint, one.InstanceKey.Hostname, one.InstanceKey.Port) : path('cluster', hint), { replace: true, quietly: true });
  }, [hint]);

  if (!tree || tree.hint !== hint) return error ? html`<${Failed} error=${error} again=${() => setTries(tries + 1)} />` : html`<${Waiting} rows=${6} />`;
  const server = tree.servers.find((one) => idOf(one.InstanceKey) === chosen) || null;
  const leave = (/** @type {MouseEvent} */ event) => { // beside the sheet of a phone
    if (server && event.target === panel.current && event.clientY < /** @type {HTMLElement} */ (event.target).getBoundingClientRect().top) choose(null);
  };
  return html`<div class="cluster"><${ClusterHead} cluster=${tree.cluster} tab="tree" />
    <div class="work">
      ${isPhone ? html`<${Outline} tree=${tree} choose=${choose} />` : html`<${Canvas} key=${hint} tree=${tree} chosen=${server ? chosen : ''} choose=${choose} center=${center} />`}
      <aside class=${`panel${server ? ' server' : ''}`} aria-label="Details" ref=${panel} onClick=${leave} onKeyDown=${(/** @type {KeyboardEvent} */ event) => { if (event.key === 'Escape') choose(null); }}>
        ${chosen && !server && html`<p class="note">${chosen} is no longer in this cluster.</p>`}
        ${server ? html`<${AboutServer} key=${chosen} server=${server} tree=${tree} plans=${plans} close=${() => choose(null)} />` : html`<${AboutCluster} tree=${tree} plans=${plans} choose=${choose} center=${center} setCenter=${setCenter} />`}
      </aside>
    </div></div>`;
}
