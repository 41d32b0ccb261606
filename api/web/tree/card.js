/* A server in the tree, or a stack of healthy ones. */
import { html, memo } from '../kit.js';
import { mark } from '../marks.js';
import { behind, many, span } from '../words.js';

/** Whether it is later than it should be. @param {ServerState} server */
export const isLate = (server) => server.IsLagging;

/** The word at the right of a name: what is it, or how far behind. @param {ServerState} server */
export function lagWords(server) {
  if (!server.IsReachable) return '';
  if (server.DelaySeconds) return `${span(server.DelaySeconds)} delay`;
  return server.LagSeconds === null ? (server.SourceKey.Port ? 'unknown' : '') : behind(server.LagSeconds);
}

/** @param {{ server: ServerState }} props */
export const Rule = ({ server }) => server.PromotionRule !== 'neutral' && html`<span class="rule" title="Promotion rule: whether it may become master">${server.PromotionRule.replace('_', ' ')}</span>`;

/** The second line in words, for when it is cut. @param {ServerState} server */
const factWords = (server) => [server.DataCenter, server.Version, server.IsReadOnly ? 'read-only' : 'writable', server.Group?.Role.toLowerCase(), server.IsSemiSync && 'semi-sync', server.CountErrant && `${server.CountErrant} errant`].filter(Boolean).join(', ');

/** @param {{ server: ServerState, isMaster: boolean }} props */
export function Facts({ server, isMaster }) {
  const parts = [server.DataCenter && html`<span>${server.DataCenter}</span>`, server.Version && html`<span>${server.Version}</span>`];
  if (server.IsReachable) {
    parts.push(server.IsReadOnly ? html`<span>read-only</span>` : html`<span class=${isMaster ? 'open' : 'open odd'}>writable</span>`);
    if (server.Group) parts.push(html`<span>${server.Group.Role.toLowerCase()}</span>`);
    if (server.IsSemiSync && !isMaster) parts.push(html`<span>semi-sync</span>`);
    if (server.CountErrant) parts.push(html`<span class="odd" title="Transactions that its source does not have">${server.CountErrant} errant</span>`);
    if (server.GtidMode === 'OFF') parts.push(html`<span class="odd">no GTID</span>`);
  }
  return html`${parts.filter(Boolean)}`;
}

/**
 * @typedef {object} CardProps
 * @property {string} id
 * @property {string} domId
 * @property {ServerState | null} server
 * @property {ServerState[]} stack
 * @property {number} x
 * @property {number} y
 * @property {number} height
 * @property {number} level
 * @property {boolean | null} isOpen null: it has no replicas
 * @property {boolean} isMaster
 * @property {boolean} isChosen
 * @property {boolean} isDim
 * @property {boolean} isCurrent the one that Tab reaches
 * @property {string} moving what it is while another one is moved: can, cannot, over, lifted
 * @property {boolean} isFull far from what is seen, its name is enough
 */

export const Card = memo((/** @type {CardProps} */ { id, domId, server, stack, x, y, height, level, isOpen, isMaster, isChosen, isDim, isCurrent, moving, isFull }) => {
  const place = { transform: `translate(${x}px, ${y}px)`, height: `${height}px` };
  const state = `${isDim ? ' dim' : ''}${moving && ` ${moving}`}`;
  if (!server) {
    const most = Math.max(...stack.map((one) => one.LagSeconds || 0));
    return html`<div role="treeitem" class=${`card stack tone-ok${state}`} id=${domId} data-id=${id} tabindex=${isCurrent ? 0 : -1} aria-level=${level} aria-expanded="false" aria-selected="false" style=${place}>
      <div class="first">${mark({ name: 'ok' })}<b>${many(stack.length, 'replica')}</b><span class="lag">≤ ${behind(most)}</span></div>
      <div class="second"><span>${stack[0]?.DataCenter || 'one place'}</span><span>all replicate</span><i>Show</i></div></div>`;
  }
  const details = isFull && html`${Rule({ server })}
      ${isMaster ? html`<span class="role">master</span>` : html`<span class=${`lag${isLate(server) ? ' high' : ''}`}>${lagWords(server)}</span>`}`;
  return html`<div role="treeitem" class=${`card tone-${server.Tone}${isMaster ? ' master' : ''}${isChosen ? ' chosen' : ''}${state}`} id=${domId} data-id=${id} tabindex=${isCurrent ? 0 : -1}
    aria-level=${level} aria-expanded=${isOpen === null ? null : String(isOpen)} aria-selected=${String(isChosen)} style=${place}>
    <div class="first">${(isFull || server.Tone !== 'ok') && mark({ name: server.Tone })}<b title=${id}>${server.Name}</b>${details}</div>
    ${isFull && html`<div class="second" title=${factWords(server)}>${Facts({ server, isMaster })}</div>
      ${server.Brief && html`<div class="third" title=${server.Sentence || server.Brief}>${server.Brief}</div>`}`}</div>`;
});
