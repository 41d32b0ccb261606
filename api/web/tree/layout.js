/* Where each card goes: sources left, replicas right of theirs, from its row downwards. Columns are packed, so that
   many servers fit a screen. Rings, groups and old masters stand in the first column. */

export const CARD = { width: 248, height: 46, tall: 64, gap: 10, column: 64 };
const STACKED_FROM = 25;
const STACK_MIN = 3;

/**
 * @typedef {object} Item
 * @property {string} id
 * @property {ServerState | null} server
 * @property {ServerState[]} stack healthy replicas of one source in one data center, drawn as one
 * @property {Item[]} kids
 * @property {number} reach how many columns are below it
 * @property {number} below how many servers are, at any distance
 */
/** @typedef {Item & { x: number, y: number, width: number, height: number, depth: number, parent: Node | null }} Node */
/** @typedef {{ from: Node, to: Node, kind: 'replica' | 'ring' | 'channel', name: string }} Wire */
/** @typedef {{ x: number, y: number, width: number, height: number, text: string }} Box */
/** @typedef {{ nodes: Node[], wires: Wire[], boxes: Box[], width: number, height: number }} Plan */

/** @type {WeakMap<Key, string>} */
const ids = new WeakMap();

/** host:port; '' for none. It is wanted thousands of times for each change of a large cluster. @param {Key} key */
export function idOf(key) {
  const known = ids.get(key) ?? (key.Port ? `${key.Hostname}:${key.Port}` : '');
  ids.set(key, known);
  return known;
}

const names = new Intl.Collator('en', { numeric: true });
/** @param {ServerState} a @param {ServerState} b */
export const byName = (a, b) => names.compare(a.Name, b.Name);

/**
 * Who replicates from whom, as a forest. Servers of a ring are roots that follow each other.
 * @param {ServerState[]} servers
 * @param {string} master id
 */
export function forest(servers, master) {
  const known = new Map(servers.map((one) => [idOf(one.InstanceKey), one]));
  const sourceOf = (/** @type {ServerState} */ one) => known.get(idOf(one.SourceKey)) || null;
  const rings = ringsOf(servers, sourceOf, master);
  const inRing = new Set(rings.flat());
  /** @type {Map<ServerState, ServerState[]>} */
  const kids = new Map();
  /** @type {ServerState[]} */
  const roots = [];
  for (const one of [...servers].sort(byName)) {
    const source = inRing.has(one) || isMember(one) ? null : sourceOf(one);
    if (source && source !== one) kids.set(source, [...(kids.get(source) || []), one]);
    else if (!inRing.has(one)) roots.push(one);
  }
  const members = roots.filter(isMember);
  const left = roots.filter((one) => !isMember(one) && one.Role === 'old master');
  const plain = roots.filter((one) => !members.includes(one) && !left.includes(one));
  plain.sort((a, b) => Number(idOf(b.InstanceKey) === master) - Number(idOf(a.InstanceKey) === master) || (kids.get(b)?.length || 0) - (kids.get(a)?.length || 0));
  members.sort((a, b) => Number(b.Group?.Role === 'PRIMARY') - Number(a.Group?.Role === 'PRIMARY'));
  return { known, kids, rings, members, plain, left };
}

/** @param {ServerState} one */
const isMember = (one) => Boolean(one.Group);

/** Each begins with the master if it has it. @param {ServerState[]} servers @param {(one: ServerState) => ServerState | null} sourceOf @param {string} master */
function ringsOf(servers, sourceOf, master) {
  const seen = new Set();
  const rings = [];
  for (const first of servers) {
    const way = [];
    let one = /** @type {ServerState | null} */ (first);
    while (one && !seen.has(one)) { seen.add(one); way.push(one); one = sourceOf(one); }
    const start = one ? way.indexOf(one) : -1;
    const ring = start < 0 ? [] : way.slice(start);
    if (ring.length > 1 && !ring.some(isMember)) {
      const top = Math.max(0, ring.findIndex((next) => idOf(next.InstanceKey) === master));
      rings.push([...ring.slice(top), ...ring.slice(0, top)]);
    }
  }
  return rings;
}

/**
 * @param {ServerState[]} servers
 * @param {string} master id
 * @param {Set<string>} folded servers whose replicas are not shown
 * @param {Set<string>} opened stacks whose servers are shown
 * @returns {Plan}
 */
export function layOut(servers, master, folded, opened) {
  const { known, kids, rings, members, plain, left } = forest(servers, master);
  const isCrowded = servers.length >= STACKED_FROM;
  /** @type {number[]} */
  const next = [];
  /** @type {Node[]} */
  const nodes = [];
  /** @type {Wire[]} */
  const wires = [];
  /** @type {Box[]} */
  const boxes = [];
  const at = (/** @type {number} */ depth) => next[depth] || 0;

  /** @type {Map<ServerState, number>} */
  const counts = new Map();
  /** @param {ServerState} server @returns {number} */
  function belowOf(server) {
    const found = counts.get(server) ?? (kids.get(server) || []).reduce((sum, one) => sum + 1 + belowOf(one), 0);
    counts.set(server, found);
    return found;
  }
  /** @param {ServerState} server @returns {Item} */
  function itemOf(server) {
    const id = idOf(server.InstanceKey);
    const below = folded.has(id) ? [] : itemsOf(server, kids.get(server) || []);
    return { id, server, stack: [], below: belowOf(server), kids: below, reach: below.length ? 1 + Math.max(...below.map((kid) => kid.reach)) : 0 };
  }
  /** @param {ServerState} source @param {ServerState[]} replicas @returns {Item[]} */
  function itemsOf(source, replicas) {
    /** @type {Map<string, ServerState[]>} */
    const calm = new Map();
    for (const one of replicas) if (isCrowded && !kids.has(one) && isCalm(one)) calm.set(one.DataCenter, [...(calm.get(one.DataCenter) || []), one]);
    /** @type {Item[]} */
    const items = [];
    for (const one of replicas) {
      const stack = calm.get(one.DataCenter), id = `${idOf(source.InstanceKey)}/${one.DataCenter}`;
      if (!stack?.includes(one) || stack.length < STACK_MIN || opened.has(id)) items.push(itemOf(one));
      else if (stack[0] === one) items.push({ id, server: null, stack, below: 0, kids: [], reach: 0 });
    }
    return items;
  }
  /** @param {Item} item @param {number} depth @param {Node | null} parent @returns {Node} */
  function place(item, depth, parent) {
    const height = item.server?.Brief ? CARD.tall : CARD.height;
    let y = at(depth);
    for (let d = depth + 1; d <= depth + item.reach; d++) y = Math.max(y, at(d));
    /** @type {Node} */
    const node = { ...item, x: depth * (CARD.width + CARD.column), y, width: CARD.width, height, depth, parent };
    nodes.push(node);
    next[depth] = y + height + CARD.gap;
    if (!item.kids.length) return node;
    for (let d = depth + 1; d <= depth + item.reach; d++) next[d] = Math.max(at(d), y);
    const branches = item.kids.filter((kid) => kid.reach), leaves = item.kids.filter((kid) => !kid.reach);
    for (let b = 0, l = 0; b < branches.length || l < leaves.length;) { // a branch when there is room beside it
      const isBranch = b < branches.length && (l === leaves.length || at(depth + 2) <= at(depth + 1));
      const kid = /** @type {Item} */ (isBranch ? branches[b++] : leaves[l++]);
      wires.push({ from: node, to: place(kid, depth + 1, node), kind: 'replica', name: '' });
    }
    return node;
  }
  const stand = (/** @type {ServerState} */ server) => place(itemOf(server), 0, null);

  for (const ring of rings) {
    const placed = ring.map((one, i) => { if (i) next[0] = Math.max(at(0), at(1)) + 6; return stand(one); });
    placed.forEach((node, i) => { // each replicates from the next of the way: the arrow comes from there
      const source = placed[(i + 1) % placed.length];
      if (source) wires.push({ from: source, to: node, kind: 'ring', name: '' });
    });
  }
  if (members.length) {
    const top = at(0);
    next[0] = top + 30;
    members.forEach(stand);
    const online = members.filter((one) => one.Group?.State === 'ONLINE').length;
    boxes.push({ x: -12, y: top, width: CARD.width + 24, height: at(0) - top + 2, text: `Group, ${members[0]?.Group?.IsSinglePrimary ? 'single primary' : 'all may write'}, ${online} of ${members.length} online` });
    next[0] = at(0) + 12;
  }
  plain.forEach(stand);
  if (left.length) {
    next[0] = Math.max(0, ...next.filter(Boolean)) + 30;
    boxes.push({ x: 0, y: at(0) - 22, width: 0, height: 0, text: 'Detached' });
    left.forEach(stand);
  }
  const placed = new Map(nodes.map((node) => [node.id, node]));
  for (const node of nodes) {
    for (const channel of node.server?.Channels || []) { // a further source: a thin link with its name
      const source = known.get(idOf(channel.SourceKey)), from = source && placed.get(idOf(source.InstanceKey));
      if (from && idOf(channel.SourceKey) !== idOf(/** @type {ServerState} */ (node.server).SourceKey)) wires.push({ from, to: node, kind: 'channel', name: channel.Name });
    }
  }
  return { nodes, wires, boxes, width: Math.max(CARD.width, ...nodes.map((node) => node.x + node.width)), height: Math.max(CARD.height, ...next.filter(Boolean)) };
}

/** What the layout depends on: a cluster whose values alone have changed is not laid out again. @param {ServerState} one */
const shapeOf = (one) => `${idOf(one.InstanceKey)} ${idOf(one.SourceKey)} ${one.Role} ${one.Link} ${one.Brief ? 1 : 0}${isCalm(one) ? 1 : 0} ${one.DataCenter} ${one.Group ? `${one.Group.Role}${one.Group.State}` : ''}`;
/** @type {WeakMap<ServerState, string>} */
const shapes = new WeakMap();

/** @param {ServerState[]} servers */
export const shapeOfAll = (servers) => servers.map((one) => { const known = shapes.get(one) ?? shapeOf(one); shapes.set(one, known); return known; }).join('\n');

/** The same places, with the servers as they are now. @param {Plan} plan @param {ServerState[]} servers */
export function refreshed(plan, servers) {
  const known = new Map(servers.map((one) => [idOf(one.InstanceKey), one]));
  const latest = (/** @type {ServerState} */ one) => known.get(idOf(one.InstanceKey)) || one;
  for (const node of plan.nodes) {
    if (node.server) node.server = latest(node.server);
    else if (node.stack.some((one) => latest(one) !== one)) node.stack = node.stack.map(latest);
  }
  return plan;
}

/** May be one of a stack: whoever has a problem, a rule, a delay or several sources is shown. @param {ServerState} one */
const isCalm = (one) => one.Tone === 'ok' && !one.Brief && one.PromotionRule === 'neutral' && !one.DelaySeconds && !one.Maintenance && one.Channels.length < 2;
