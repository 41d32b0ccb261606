/* For menu, keyboard and phone: where a server, or what replicates from it, can go. */
import { html, useEffect, useRef, useState } from '../kit.js';
import { Mark } from '../marks.js';
import { Failed, Named, Waiting, useReading } from '../parts.js';
import { get, isSame } from '../store.js';
import { span } from '../words.js';
import { showModal } from './modal.js';
import { at } from './words.js';

const MANY = 12;

/** @param {ServerState} server @param {boolean} all @param {(target: ServerState) => void} choose */
export const openTargets = (server, all, choose) => showModal((close) => html`<${Targets} server=${server} all=${all} close=${close} choose=${choose} />`);

/** @param {{ server: ServerState, all: boolean, close: () => void, choose: (target: ServerState) => void }} props */
function Targets({ server, all, close, choose }) {
  const [text, setText] = useState('');
  const { value, error, again } = useReading(`v2/targets/${at(server.InstanceKey)}${all ? '?replicas=true' : ''}`);
  const place = useRef(/** @type {HTMLDivElement | null} */ (null));
  useEffect(() => {
    const first = value && place.current?.querySelector('input, .target:not([aria-disabled])');
    if (first instanceof HTMLElement && document.activeElement?.closest('.doing')) first.focus();
  }, [value]);
  const servers = get().tree?.servers || [];
  /** @type {{ server: ServerState, act: string, why: string }[]} */
  const found = (/** @type {Target[]} */ (value?.Targets) || []).filter((one) => one.Act !== 'take over')
    .flatMap((one) => servers.filter((other) => isSame(other.InstanceKey, one.InstanceKey)).map((other) => ({ server: other, act: one.Act, why: one.Reason })));
  const fits = found.filter((one) => one.server.Name.toLowerCase().includes(text.toLowerCase().trim()));
  return html`<div class="plan" ref=${place}><h2 id="plan-title">${all ? `Move the replicas of ${server.Name} to …` : `Move ${server.Name} to …`}</h2>
    ${found.length > MANY && html`<input type="search" class="filter" placeholder="Filter" aria-label="Filter the servers" value=${text} onInput=${(/** @type {any} */ event) => setText(event.target.value)} />`}
    ${error && html`<${Failed} error=${error} again=${again} />`}${!value && !error && html`<${Waiting} rows=${6} />`}
    ${value && html`<div class="targets">${fits.map((one) => html`<button type="button" key=${one.server.Name} class=${`target tone-${one.server.Tone}`} aria-disabled=${one.act === 'no' ? 'true' : null} onClick=${() => { if (one.act !== 'no') choose(one.server); }}>
      <${Mark} name=${one.act === 'no' ? 'none' : one.server.Tone} /><b>${one.server.Name}</b><span><${Named} text=${one.act === 'no' ? one.why : about(one.server)} /></span></button>`)}
      ${!fits.length && html`<p class="note">${found.length ? 'No server has this name.' : 'There is no other server in this cluster.'}</p>`}</div>`}
    <div class="doing"><button type="button" class="button" onClick=${close}>Cancel</button></div></div>`;
}

/** @param {ServerState} server */
const about = (server) => [server.DataCenter, server.Version, server.Role === 'master' ? 'master' : server.LagSeconds === null ? 'lag not known' : span(server.LagSeconds)].filter(Boolean).join(' · ');
