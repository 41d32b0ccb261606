/* The frame around each view: bar, notice, the view of this address, tabs of the phone. */
import { html, useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from '../kit.js';
import { Failed, Toasts, Waiting, say, toast } from '../parts.js';
import { Link, useRoute } from '../router.js';
import { match } from '../routes.js';
import { useStore } from '../store.js';
import { Notice } from './notice.js';
import { Operations } from './operations.js';
import { Tabs, Top } from './top.js';

export function App() {
  const { parts, query } = useRoute();
  const found = match(parts);
  const lost = useStore((state) => Boolean(state.lost));
  const headline = useStore((state) => state.standing?.Headline || '');
  const said = useRef('');
  useEffect(() => { // what changes for the worse or the better is spoken, not what was there at first
    if (said.current && headline !== said.current) say(headline);
    said.current = headline;
  }, [headline]);
  const wasLost = useRef(false);
  useEffect(() => {
    if (wasLost.current && !lost) toast('Reconnected.');
    wasLost.current = lost;
  }, [lost]);
  useLayoutEffect(() => { document.documentElement.classList.toggle('lost', lost); }, [lost]);
  useLayoutEffect(() => { document.body.dataset.page = parts[0] || 'overview'; }, [parts[0]]);
  useEffect(() => {
    /** @param {KeyboardEvent} event */
    const press = (event) => {
      const typing = event.target instanceof Element && event.target.closest('input, textarea, select, dialog');
      if ((event.key !== '/' || typing) && !(event.key === 'k' && (event.ctrlKey || event.metaKey))) return;
      const search = document.getElementById('search');
      if (search instanceof HTMLInputElement && !document.querySelector('dialog[open]')) { event.preventDefault(); search.focus(); search.select(); }
    };
    document.addEventListener('keydown', press);
    return () => document.removeEventListener('keydown', press);
  }, []);
  const skip = (/** @type {Event} */ event) => { event.preventDefault(); document.getElementById('main')?.focus(); };
  return html`
    <a class="skip" href="#main" onClick=${skip}>Skip to the content</a>
    <${Top} page=${found?.route.page || ''} />
    <${Notice} />
    <${Operations} />
    <main id="main" tabindex="-1">${found
      ? html`<${View} key=${found.route.load} load=${found.route.load} params=${found.params} query=${query} />`
      : html`<p class="empty">There is no such page. <${Link} class="link" to="">All clusters</${Link}></p>`}</main>
    <${Tabs} page=${found?.route.page || ''} />
    <${Toasts} />`;
}

/** @type {Map<unknown, any>} */
const loaded = new Map();

/** A view is loaded when it is first shown. @param {{ load: () => Promise<any>, params: Record<string, string>, query: URLSearchParams }} props */
function View({ load, params, query }) {
  const [part, setPart] = useState(() => loaded.get(load) || null);
  const [missing, setMissing] = useState(/** @type {Error | null} */ (null));
  const [broken, repair] = useErrorBoundary((error) => console.error(error));
  const isHere = useRef(true);
  const fetchIt = () => load().then((found) => { loaded.set(load, found); if (isHere.current) setPart(() => found); }, (error) => { if (isHere.current) setMissing(error); });
  useEffect(() => { if (!part) void fetchIt(); return () => { isHere.current = false; }; }, []);
  if (broken) return html`<${Failed} error=${new Error('This view failed. The rest of the page still works.')} again=${repair} />`;
  if (missing) return html`<${Failed} error=${new Error('This view could not be loaded.')} again=${() => location.reload()} />`;
  return part ? html`<${part} params=${params} query=${query} />` : html`<${Waiting} rows=${8} />`;
}
