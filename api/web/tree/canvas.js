/* The drawn tree: cards, links, zoom, and a way with the arrows. Moving of servers is in moving.js. */
import { html, memo, useEffect, useLayoutEffect, useMemo, useRef, useState } from '../kit.js';
import { Icon } from '../marks.js';
import { many } from '../words.js';
import { Card } from './card.js';
import { idOf, layOut, refreshed, shapeOfAll } from './layout.js';
import { Ghost, useMoving } from './moving.js';
import { useView } from './view.js';
import { Legend, Wires } from './wires.js';

/**
 * @typedef {object} Props
 * @property {Tree} tree
 * @property {string} chosen id of the server whose details are shown
 * @property {(server: ServerState | null) => void} choose
 * @property {string} center a data center: the others are dimmed
 */

/** @param {Props} props */
export function Canvas({ tree, chosen, choose, center }) {
  const { servers, cluster } = tree, master = idOf(cluster.MasterKey);
  const [folded, setFolded] = useState(/** @type {Set<string>} */ (new Set()));
  const [opened, setOpened] = useState(/** @type {Set<string>} */ (new Set()));
  const [current, setCurrent] = useState('');
  const shape = shapeOfAll(servers);
  const laidOut = useMemo(() => {
    const first = layOut(servers, master, folded, opened);
    const hiding = chosen && first.nodes.find((node) => node.stack.some((one) => idOf(one.InstanceKey) === chosen));
    if (!hiding) return first;
    opened.add(hiding.id); // whoever is chosen is seen
    return layOut(servers, master, folded, opened);
  }, [shape, master, folded, opened, chosen]);
  const plan = useMemo(() => refreshed(laidOut, servers), [laidOut, servers]);
  const geometry = useMemo(() => plan.nodes.map((node) => `${node.id} ${node.x} ${node.y}`).join(), [laidOut]);
  const firstGeometry = useRef(geometry);
  const canvas = useRef(/** @type {HTMLDivElement | null} */ (null));
  const view = useView(canvas, plan);
  const moving = useMoving(tree);

  // Cards keep their place in the document: a card that is put elsewhere in it would jump instead of glide.
  const places = useRef(/** @type {Map<string, number>} */ (new Map())).current;
  for (const node of plan.nodes) if (!places.has(node.id)) places.set(node.id, places.size);
  const domId = (/** @type {string} */ id) => `card-${places.get(id)}`;
  const drawn = [...plan.nodes].sort((a, b) => Number(places.get(a.id)) - Number(places.get(b.id)));
  const isSmall = drawn.length < 100;
  const reached = plan.nodes.some((node) => node.id === current) ? current : plan.nodes.some((node) => node.id === chosen) ? chosen : plan.nodes[0]?.id;

  useLayoutEffect(() => { const node = plan.nodes.find((one) => one.id === chosen); if (node) view.reveal(node); }, [chosen]);
  const sources = useRef(/** @type {Map<string, string>} */ (new Map())).current;
  useLayoutEffect(() => { // a card that has moved may lie beyond the edge now
    for (const node of plan.nodes) {
      const source = node.parent?.id || '';
      if ((sources.get(node.id) ?? source) !== source) view.reveal(node);
      sources.set(node.id, source);
    }
  }, [geometry]);
  const nodeOf = (/** @type {string | undefined} */ id) => plan.nodes.find((node) => node.id === id);
  const fold = (/** @type {string} */ id) => setFolded((before) => { const next = new Set(before); if (!next.delete(id)) next.add(id); return next; });
  const press = (/** @type {string} */ id) => {
    const node = nodeOf(id);
    setCurrent(id);
    if (node?.server) choose(node.server); else if (node) { setOpened(new Set([...opened, id])); setCurrent(idOf(/** @type {ServerState} */ (node.stack[0]).InstanceKey)); }
  };
  const focus = (/** @type {import('./layout.js').Node | undefined} */ node) => {
    if (!node) return;
    setCurrent(node.id);
    document.getElementById(domId(node.id))?.focus({ preventScroll: true });
    view.reveal(node);
    moving.over(node.server);
  };

  /** @param {PointerEvent} event */
  const down = (event) => {
    const target = /** @type {Element} */ (event.target);
    if (event.button || target.closest('.tools')) return;
    const card = /** @type {HTMLElement | null} */ (target.closest('.card')), grip = /** @type {HTMLElement | null} */ (target.closest('.handle'));
    const id = grip?.dataset.all || card?.dataset.id || '';
    view.down(event, {
      click: () => { if (grip) fold(id); else if (card) press(id); else if (!target.closest('.legend')) choose(null); },
      lift: nodeOf(id)?.server ? (point) => moving.lift(/** @type {ServerState} */ (nodeOf(id)?.server), Boolean(grip), point) : null,
      drag: (point) => {
        const on = document.elementFromPoint(point.clientX, point.clientY)?.closest('.card');
        moving.drag(point, (on instanceof HTMLElement && nodeOf(on.dataset.id)?.server) || null);
      },
      drop: moving.drop, cancel: moving.end
    });
  };

  /** @param {KeyboardEvent} event */
  const key = (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const zooms = /** @type {Record<string, () => void>} */ ({ 0: () => view.fit(true), '+': () => view.zoom(1.25), '=': () => view.zoom(1.25), '-': () => view.zoom(0.8) });
    const card = /** @type {HTMLElement | null} */ (/** @type {Element} */ (event.target).closest('.card'));
    const node = nodeOf(card?.dataset.id);
    const act = zooms[event.key] || (node && ways(node)[event.key]);
    if (!act) return;
    event.preventDefault();
    act();
  };
  /** @param {import('./layout.js').Node} node @returns {Record<string, () => void>} */
  const ways = (node) => {
    const same = plan.nodes.filter((one) => one.depth === node.depth), i = same.indexOf(node);
    return {
      ArrowDown: () => focus(same[i + 1]), ArrowUp: () => focus(same[i - 1]), ArrowLeft: () => focus(node.parent || undefined), Home: () => focus(plan.nodes[0]), End: () => focus(plan.nodes[plan.nodes.length - 1]),
      ArrowRight: () => { if (folded.has(node.id)) fold(node.id); else focus(plan.nodes.find((one) => one.parent === node)); },
      Enter: () => { if (moving.state) moving.drop(); else press(node.id); },
      ' ': () => { if (node.below) fold(node.id); else press(node.id); },
      m: () => { if (node.server) moving.take(node.server); },
      Escape: () => { if (moving.state) moving.end(); else choose(null); }
    };
  };
  useEffect(() => { // whoever opens a stack by key goes on in it
    if (current && canvas.current?.contains(document.activeElement) === false && document.activeElement === document.body) document.getElementById(domId(current))?.focus({ preventScroll: true });
  }, [opened]);

  return html`<div class=${`canvas${moving.state ? ' moving' : ''}`} ref=${canvas} onPointerDown=${down} onKeyDown=${key}>
    <div class="stage" ref=${view.stage}>
      ${plan.boxes.map((box) => html`<div key=${box.text} class=${`boxed${box.width ? '' : ' bare'}`} style=${{ left: `${box.x}px`, top: `${box.y}px`, width: box.width ? `${box.width}px` : 'auto', height: `${box.height}px` }}><span>${box.text}</span></div>`)}
      <${Wires} key=${geometry} plan=${plan} hasMoved=${firstGeometry.current !== geometry} />
      <div role="tree" aria-label=${`Replication tree of ${cluster.ClusterAlias || cluster.ClusterName}`} aria-owns=${plan.nodes.map((node) => domId(node.id)).join(' ')}>
        ${drawn.map((node) => html`<${Card} key=${node.id} id=${node.id} domId=${domId(node.id)} server=${node.server} stack=${node.stack} x=${node.x} y=${node.y} height=${node.height} level=${node.depth + 1}
          isOpen=${node.below ? !folded.has(node.id) : null} isMaster=${node.id === master} isChosen=${node.id === chosen} isCurrent=${node.id === reached}
          isDim=${Boolean(center) && (node.server || node.stack[0])?.DataCenter !== center} moving=${moving.looks(node)} isFull=${isSmall || node.id === chosen || view.isNear(node)} />`)}
      </div>
      ${plan.nodes.filter((node) => node.below).map((node) => html`<${Handle} key=${node.id} id=${node.id} name=${node.server?.Name || ''} x=${node.x + node.width - 1} y=${node.y + 11} count=${node.below} isShut=${folded.has(node.id)} />`)}
    </div>
    <div class="tools"><button class="quiet" aria-label="Zoom out" title="Zoom out (-)" onClick=${() => view.zoom(0.8)}><${Icon} name="minus" /></button><span class="scale" ref=${view.scale}></span>
      <button class="quiet" aria-label="Zoom in" title="Zoom in (+)" onClick=${() => view.zoom(1.25)}><${Icon} name="plus" /></button><button class="quiet" aria-label="Show all" title="Show all (0)" onClick=${() => view.fit(true)}><${Icon} name="fit" /></button></div>
    <${Legend} />
    <${Ghost} moving=${moving} />
  </div>`;
}

/** What is below a server: click to fold, drag to move its replicas. */
const Handle = memo((/** @type {{ id: string, name: string, x: number, y: number, count: number, isShut: boolean }} */ { id, name, x, y, count, isShut }) => html`
  <button class=${`handle${isShut ? ' shut' : ''}`} tabindex="-1" data-all=${id} title=${`${many(count, 'replica')}. Click to ${isShut ? 'unfold' : 'fold'}, drag to move the replicas`}
    aria-label=${`${isShut ? 'Unfold' : 'Fold'} ${many(count, 'replica')} of ${name}`} style=${{ transform: `translate(${x}px, ${y}px)` }}>${count}</button>`);
