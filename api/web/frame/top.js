/* The bar on top, and the one at the bottom of a phone. */
import { html, useState } from '../kit.js';
import { Icon, Mark } from '../marks.js';
import { Link } from '../router.js';
import { PAGES } from '../routes.js';
import { useStore } from '../store.js';
import { Search } from './search.js';
import { useStandingAct } from './standing.js';

/** @param {{ page: string, small?: boolean }} props */
function Pages({ page, small = false }) {
  const open = useStore((state) => state.standing?.CountUnacknowledged || 0);
  return html`${PAGES.map(([to = '', text = '', name = '']) => html`<${Link} to=${to} aria-current=${page === name ? 'page' : null}>${small && html`<${Icon} name=${name} />`}<span>${text}</span>
    ${name === 'recoveries' && open > 0 && html`<b class="badge" title=${`${open} not acknowledged`}>${open}<span class="unseen"> not acknowledged</span></b>`}</${Link}>`)}`;
}

/** @param {{ page: string }} props */
export const Tabs = ({ page }) => html`<nav class="tabs" aria-label="Pages"><${Pages} page=${page} small /></nav>`;

/** @param {{ page: string }} props */
export function Top({ page }) {
  const standing = useStore((state) => state.standing);
  const lost = useStore((state) => Boolean(state.lost));
  const session = useStore((state) => state.session);
  const act = useStandingAct();
  return html`<header class="top">
    <${Link} class="brand" to="" aria-label="orchestray, all clusters"><svg viewBox="0 0 20 16" aria-hidden="true"><path d="M3 8h14M5 8c5 0 4-5.5 12-5.5M5 8c5 0 4 5.5 12 5.5" class="line" /><circle cx="3.4" cy="8" r="2.6" class="root" /></svg><span>orchestray</span></${Link}>
    <nav class="pages" aria-label="Pages"><${Pages} page=${page} /></nav>
    <${Search} />
    <div class="standing">
      ${session && !session.MayChange && html`<span class="quiet looks" title=${session.WhyNot || 'You have read-only access'}><${Icon} name="eye" /><span>Read-only</span></span>`}
      ${act && html`<button class=${`quiet${act.isOn ? '' : ' tone-warn'}`} onClick=${act.run} disabled=${Boolean(act.why)} title=${act.why || 'Automatic recovery of dead masters'}><${Mark} name=${act.isOn ? 'safe' : 'none'} /><span>Recovery <b>${act.isOn ? 'on' : 'off'}</b></span></button>`}
      ${standing && html`<${Link} class="quiet" to="nodes" title=${standing.Node === standing.ActingNode ? `This node is the leader, term ${standing.Term}` : `This is ${standing.Node}. Changes are forwarded to the leader`}><span>Leader:</span><b>${standing.ActingNode || 'none'}</b></${Link}>`}
      <span class="pulse" title=${lost ? 'No contact' : 'The page updates automatically'}><i></i><span>${lost ? 'No contact' : standing ? 'Live' : 'Connecting'}</span></span>
    </div>
    <${Theme} />
  </header>`;
}

const MODES = ['system', 'light', 'dark'];

function Theme() {
  const [mode, setMode] = useState(document.documentElement.dataset.theme || 'system');
  const next = () => {
    const chosen = MODES[(MODES.indexOf(mode) + 1) % 3] || 'system';
    if (chosen === 'system') delete document.documentElement.dataset.theme; else document.documentElement.dataset.theme = chosen;
    try { localStorage.setItem('orchestray-theme', chosen); } catch { /* private windows have no storage */ }
    setMode(chosen);
  };
  return html`<button class="quiet theme" title=${`Colours: ${mode}`} aria-label=${`Colours: ${mode}. Change`} onClick=${next}><${Icon} name=${mode} /></button>`;
}
