/* One cluster: a quiet line while it is healthy; a second line says what is wrong. */
import { html, memo } from '../../kit.js';
import { Curve, mark } from '../../marks.js';
import { Named } from '../../parts.js';
import { Link, path } from '../../router.js';
import { hintOf } from '../../store.js';
import { behind, span } from '../../words.js';

/** Who would take over, how soon, and what would be lost. @param {{ cluster: ClusterState }} props */
export function Heir({ cluster }) {
  const { Outcome, Name, Seconds, Loss, Reason } = cluster.Successor;
  if (Outcome === 'none' && cluster.Rank !== 1) return html`<span class="heir none">${mark({ name: 'none' })}<span><b>${Name || 'None'}</b><i><${Named} text=${Reason} /></i></span></span>`;
  if (cluster.Rank === 1) return html`<span class="heir run">${mark({ name: 'safe' })}<span><b>${Name}</b><i>${Seconds === null ? 'becomes the master' : `writable in about ${span(Seconds)}`}</i></span></span>`;
  return html`<span class=${`heir ${Outcome}`}>${mark({ name: Outcome })}<span><b>${Name}</b><i>${Seconds === null ? '' : `in ${span(Seconds)}, `}<em title=${Reason || null}>${Loss}</em></i>${cluster.HeldBackBy && html` <em class="held" title=${cluster.HeldBackBy}>not automatic</em>`}</span></span>`;
}

export const Row = memo((/** @type {{ cluster: ClusterState }} */ { cluster }) => {
  const hint = hintOf(cluster), { Word, Detail, Sentence } = cluster.Protection;
  const lag = cluster.LagSeconds, isHigh = cluster.IsLagging;
  const to = cluster.Rank < 2 && cluster.RecoveryUID ? path('recovery', cluster.RecoveryUID) : path('cluster', hint);
  return html`<div role="row" class=${`row tone-${cluster.Tone}${cluster.Rank < 6 ? ' wrong' : ''}${cluster.Sentence ? ' told' : ''}`} data-cluster=${hint}>
    <div role="cell" class="c-state">${mark({ name: cluster.Tone })}<span>${cluster.State}</span></div>
    <div role="cell" class="c-name"><${Link} to=${to} title=${cluster.ClusterName}>${hint}</${Link}></div>
    <div role="cell" class="c-master" title=${cluster.MasterName}>${cluster.IsMasterReachable ? cluster.MasterName : html`<s>${cluster.MasterName}</s>`}</div>
    <div role="cell" class="c-size">${cluster.CountInstances}</div>
    <div role="cell" class="c-lag">${lag === null ? html`<span title=${cluster.Rank === 0 ? 'There is no master to be behind' : 'Unknown'}>–</span>` : html`<span class=${isHigh ? 'high' : ''}>${behind(lag)}</span>${lag > 1 && html`<${Curve} values=${cluster.LagTrend} top=${Math.max(2, lag * 1.2, ...cluster.LagTrend.map(Number))} width=${48} height=${16} />`}`}</div>
    <div role="cell" class="c-protection" title=${Sentence}><span>${Word}</span><i>${Detail}</i></div>
    <div role="cell" class="c-heir">${Heir({ cluster })}</div>
    ${cluster.Sentence && html`<div role="cell" class="c-why"><${Named} text=${cluster.Sentence} /></div>`}
  </div>`;
});
