/* The links of the tree. All that look alike are one path: a cluster of 500 servers has a dozen elements here. */
import { html, memo } from '../kit.js';

/** @type {[string, string][]} */
const LEGEND = [['semi', 'Semi-sync'], ['running', 'Replicates'], ['lagging', 'Lags'], ['delayed', 'Delayed'], ['stopped', 'Stopped'], ['connecting', 'Cannot connect']];

/** @type {Partial<Record<Link, string>>} */
const LOOKS = { 'semi-sync': 'semi', lags: 'lagging', delayed: 'delayed', stopped: 'stopped', 'cannot connect': 'connecting', held: 'held' };

const MIDDLE = 23; // of a card's first rows

/**
 * A horizontal piece with its sign and its tip: [wire, sign, tip].
 * @param {string} look @param {number} x1 @param {number} x2 @param {number} y
 */
function piece(look, x1, x2, y) {
  const middle = (x1 + x2) / 2 - 2;
  const tip = `M${x2 - 8} ${y - 4}L${x2 - 1.5} ${y}L${x2 - 8} ${y + 4}Z`;
  if (look === 'semi') return [`M${x1} ${y - 1.75}H${x2 - 7}M${x1} ${y + 1.75}H${x2 - 7}`, '', tip];
  if (look === 'stopped' || look === 'held') return [`M${x1} ${y}H${middle - 4}M${middle + 4} ${y}H${x2 - 7}`, `M${middle - 2.5} ${y - 5}v10M${middle + 2.5} ${y - 5}v10`, tip];
  if (look === 'connecting') return [`M${x1} ${y}H${middle - 6}M${middle + 6} ${y}H${x2 - 7}`, `M${middle - 4} ${y - 4}l8 8M${middle + 4} ${y - 4}l-8 8`, tip];
  return [`M${x1} ${y}H${x2 - 7}`, '', tip];
}

/** @param {{ look: string, wire: string, sign: string, tip: string }} props */
const Look = ({ look, wire, sign, tip }) => html`<g class=${`look look-${look}`}><path d=${wire} class="wire" />${sign && html`<path d=${sign} class="sign" />`}<path d=${tip} class="tip" /></g>`;

export const Legend = memo(() => html`<div class="legend" aria-hidden="true">${LEGEND.map(([look, text]) => {
  const [wire = '', sign = '', tip = ''] = piece(look, 1, 36, 6);
  return html`<span><svg viewBox="0 0 36 12" width="36" height="12"><${Look} look=${look} wire=${wire} sign=${sign} tip=${tip} /></svg>${text}</span>`;
})}</div>`);

/** @param {import('./layout.js').Node} node */
const lookOf = (node) => LOOKS[(node.server || /** @type {ServerState} */ (node.stack[0])).Link] || 'running';

/** `hasMoved`: they fade in while the cards glide to their new places. */
export const Wires = memo((/** @type {{ plan: import('./layout.js').Plan, hasMoved: boolean }} */ { plan, hasMoved }) => {
  /** @type {Map<string, { wire: string, sign: string, tip: string }>} */
  const looks = new Map();
  const add = (/** @type {string} */ look, /** @type {string[]} */ [wire = '', sign = '', tip = '']) => {
    const all = looks.get(look) || { wire: '', sign: '', tip: '' };
    looks.set(look, { wire: all.wire + wire, sign: all.sign + sign, tip: all.tip + tip });
  };
  /** @type {Map<import('./layout.js').Node, number>} how far down each source's trunk goes */
  const trunks = new Map();
  /** @type {{ x: number, y: number, text: string }[]} */
  const names = [];
  let trunk = '', thin = '', thinTips = '', lane = 0;
  for (const { from, to, kind, name } of plan.wires) {
    const start = from.y + MIDDLE, y = to.y + MIDDLE, x = from.x + from.width + 26;
    if (kind === 'replica') {
      trunks.set(from, Math.max(trunks.get(from) || start, y));
      add(lookOf(to), piece(lookOf(to), y > start ? x + 5 : x, to.x, y));
      if (y > start) trunk += `M${x} ${y - 6}Q${x} ${y} ${x + 6} ${y}`;
    } else if (kind === 'ring') {
      lane += 1;
      const left = Math.min(from.x, to.x) - 10 - 5 * (lane % 4), out = start + (start < y ? 5 : -5), into = y + (start < y ? -5 : 5), turn = out < into ? 5 : -5;
      add(lookOf(to), [`M${from.x} ${out}H${left + 5}Q${left} ${out} ${left} ${out + turn}V${into - turn}Q${left} ${into} ${left + 5} ${into}H${to.x - 7}`, '', `M${to.x - 8} ${into - 4}l6.5 4l-6.5 4Z`]);
    } else {
      const into = to.y + to.height - 8, begin = from.x + from.width, right = begin < to.x;
      const out = right ? begin : from.x, bend = right ? out + 14 : out - 14;
      thin += `M${out} ${from.y + 36}C${bend} ${from.y + 36} ${to.x - 34} ${into} ${to.x - 6} ${into}`;
      thinTips += `M${to.x - 6} ${into - 2.5}l5 2.5l-5 2.5Z`;
      names.push({ x: to.x - 6, y: into + 12, text: name });
    }
  }
  for (const [from, y] of trunks) trunk += `M${from.x + from.width} ${from.y + MIDDLE}h27${y > from.y + MIDDLE ? `M${from.x + from.width + 26} ${from.y + MIDDLE}V${y - 6}` : ''}`;
  return html`<svg class=${`wires${hasMoved ? ' moved' : ''}`} aria-hidden="true" width=${plan.width + 40} height=${plan.height + 40}>
    <path d=${trunk} class="trunk" />${[...looks].map(([look, all]) => html`<${Look} key=${look} look=${look} ...${all} />`)}
    ${thin && html`<g class="channels"><path d=${thin} class="wire" /><path d=${thinTips} class="tip" />${names.map(({ x, y, text }) => html`<text x=${x} y=${y} text-anchor="end">${text}</text>`)}</g>`}
  </svg>`;
});
