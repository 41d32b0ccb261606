/* About a cluster: what is wrong, who would take over, what it is. */
import { html } from '../../kit.js';
import { Mark } from '../../marks.js';
import { Named } from '../../parts.js';
import { Link, path } from '../../router.js';
import { hintOf, useStore } from '../../store.js';
import { idOf } from '../../tree/layout.js';
import { many } from '../../words.js';
import { Heir } from '../overview/row.js';
import { Acts, Group, Remedy, sentence } from './parts.js';
import { Record } from './record.js';

const SHOWN = 8;

/** Would a recovery begin by itself? @param {ClusterState} cluster @param {boolean} isOn */
function whether({ RecoveriesOff, RecoveriesOffDetail, HeldBackBy, IsBlocked }, isOn) {
  if (!isOn) return 'Off, everywhere';
  if (IsBlocked && !RecoveriesOff) return 'Blocked'; // the section above says why, and until when
  return RecoveriesOff ? `Off ${RecoveriesOffDetail}`.trim() : HeldBackBy ? html`Held back<span class="why"><${Named} text=${HeldBackBy} /></span>` : 'On';
}

/** @param {{ finding: FindingState, server?: ServerState, choose: (server: ServerState) => void }} props */
function FindingItem({ finding, server, choose }) {
  const tone = finding.Severity === 'critical' ? 'down' : 'warn';
  return html`<button class=${`finding tone-${tone}`} data-code=${finding.Code} onClick=${() => server && choose(server)}><${Mark} name=${tone} /><span><${Named} text=${sentence(finding.Reason)} /></span></button>
    <${Remedy} finding=${finding} />`;
}

/** @param {{ tree: Tree, plans: import('./parts.js').Plans, choose: (server: ServerState) => void, center: string, setCenter: (name: string) => void }} props */
export function AboutCluster({ tree: { cluster, servers }, plans, choose, center, setCenter }) {
  const isOn = useStore((state) => state.standing?.RecoveriesEnabled !== false);
  const wrong = cluster.Findings.filter((one) => one.Severity !== 'info');
  const serverOf = (/** @type {FindingState} */ finding) => servers.find((one) => idOf(one.InstanceKey) === idOf(finding.InstanceKey));
  /** @type {Map<string, number>} */
  const centers = new Map();
  for (const one of servers) if (one.DataCenter) centers.set(one.DataCenter, (centers.get(one.DataCenter) || 0) + 1);
  const isOver = cluster.Rank < 2 && cluster.RecoveryUID;
  const actions = plans ? plans.clusterActions(cluster) : [];
  const { Word, Detail, Sentence } = cluster.Protection;
  return html`<h2 class="unseen">About ${hintOf(cluster)}</h2>
    ${wrong.length > 0 && html`<section class="findings"><h3>What is wrong</h3>${wrong.slice(0, SHOWN).map((one) => html`<${FindingItem} key=${`${one.Code} ${idOf(one.InstanceKey)}`} finding=${one} server=${serverOf(one)} choose=${choose} />`)}
      ${cluster.CountFindings > SHOWN && html`<p class="note">${many(cluster.CountFindings - SHOWN, 'more finding')}: their servers stand out in the tree.</p>`}</section>`}
    <section class="answer"><h3>${cluster.Rank < 2 ? 'Now' : 'If the master died now'}</h3><${Heir} cluster=${cluster} />
      ${cluster.Rank >= 2 && cluster.Untested.length > 0 && html`<p class="note">Not tested: <${Named} text=${cluster.Untested.join('; ')} />.</p>`}
      <${Link} class="more" to=${isOver ? path('recovery', cluster.RecoveryUID) : path('rehearsal', hintOf(cluster))}>${isOver ? 'See the recovery' : 'Details'}</${Link}></section>
    <${Group} title="Cluster" plans=${plans} rows=${[
      ['Protection', html`<span title=${Sentence}>${Word}${Detail && `, ${Detail}`}</span>`], ['Servers', cluster.CountInstances], ['Version', `${cluster.Flavor} ${cluster.Versions.join(', ')}`],
      ['Automatic recovery', whether(cluster, isOn), isOn && !cluster.RecoveriesOff && !cluster.HeldBackBy ? '' : 'warn'],
      centers.size > 0 && ['Data centers', html`<span class="centers">${[...centers].map(([name, size]) => html`<button key=${name} class="pick" aria-pressed=${String(center === name)} title="Dim the others" onClick=${() => setCenter(center === name ? '' : name)}>${name} <b>${size}</b></button>`)}</span>`]]} />
    ${actions.length > 0 && html`<div class="actions"><${Acts} plans=${plans} actions=${actions} /></div>`}
    <${Record} cluster=${cluster} />
    <p class="keys">Drag a server onto another to move it, or press <kbd>m</kbd>. Onto its master to make it the master.</p>`;
}
