/* A server, or all replicas of one, on its way to another source: by pointer, or with `m`, arrows and Enter. The node
   says which targets are possible; the plan and its confirmation follow in the dialog. */
import { html, useEffect, useRef, useState } from '../kit.js';
import { read } from '../api.js';
import { plans } from '../plans.js';
import { say, toast } from '../parts.js';
import { get, whyNot } from '../store.js';
import { many } from '../words.js';
import { idOf } from './layout.js';

/**
 * @typedef {object} Moving
 * @property {ServerState} server
 * @property {boolean} all its replicas, not itself
 * @property {boolean} byKeys
 * @property {Map<string, Target> | null} targets null until the node has replied
 * @property {string} error
 * @property {ServerState | null} target
 */

/** The store replaces a server by what it is now. @param {ServerState | null} a @param {ServerState | null} b */
const isOne = (a, b) => Boolean(a && b && idOf(a.InstanceKey) === idOf(b.InstanceKey));

/** @param {Moving} moving @returns {[string, string]} what a drop would do, and whether it may */
function hint({ server, all, targets, error, target }) {
  if (error) return [error, 'no'];
  if (!target || isOne(target, server)) return ['Drop on a server', ''];
  if (!targets) return ['Checking…', ''];
  const found = targets.get(idOf(target.InstanceKey));
  if (!found || found.Act === 'no') return [`Cannot: ${found?.Reason || 'it is not known whether it may'}`, 'no'];
  if (found.Act === 'take over') return [`Make ${server.Name} the master`, 'yes'];
  return [all ? `Move ${many(server.CountReplicas, 'replica')} to replicate from ${target.Name}` : `Replicate from ${target.Name}`, 'yes'];
}

/** @param {Tree} tree */
export function useMoving(tree) {
  const [state, setState] = useState(/** @type {Moving | null} */ (null));
  const latest = useRef(state);
  const ghost = useRef(/** @type {HTMLDivElement | null} */ (null));
  const set = (/** @type {Moving | null} */ next) => { latest.current = next; setState(next); };
  const change = (/** @type {Partial<Moving>} */ part) => { if (latest.current) set({ ...latest.current, ...part }); };

  /** @param {ServerState} server @param {boolean} all @param {boolean} byKeys */
  const start = (server, all, byKeys) => {
    const why = whyNot(get());
    if (why) { toast(why); return false; }
    set({ server, all, byKeys, targets: null, error: '', target: null });
    const { Hostname, Port } = server.InstanceKey;
    const isThis = () => latest.current?.server === server && latest.current.all === all;
    read(`v2/targets/${encodeURIComponent(Hostname)}/${Port}${all ? '?replicas=true' : ''}`).then(
      (found) => { if (isThis()) change({ targets: new Map(found.Targets.map((/** @type {Target} */ one) => [idOf(one.InstanceKey), one])) }); },
      (error) => { if (isThis()) change({ error: error.message }); }
    );
    return true;
  };
  const end = () => { if (latest.current?.byKeys) say('Not moved.'); set(null); };
  useEffect(() => {
    if (!state) return undefined;
    const escape = (/** @type {KeyboardEvent} */ event) => { if (event.key === 'Escape') end(); };
    window.addEventListener('keydown', escape);
    return () => window.removeEventListener('keydown', escape);
  }, [Boolean(state)]);

  return {
    state, ghost, end,
    /** By pointer. @param {ServerState} server @param {boolean} all @param {import('./view.js').Point} point */
    lift: (server, all, point) => start(server, all, false) && (requestAnimationFrame(() => follow(ghost.current, point)), true),
    /** By key. @param {ServerState} server */
    take: (server) => {
      if (!start(server, false, true)) return;
      say(`Moving ${server.Name}. Choose its new source with the arrows, then Enter. Escape cancels.`);
      toast(`Moving ${server.Name}: arrows, then Enter. Esc cancels.`);
    },
    /** @param {import('./view.js').Point} point @param {ServerState | null} target */
    drag: (point, target) => {
      follow(ghost.current, point);
      if (latest.current && latest.current.target !== target) change({ target });
    },
    /** @param {ServerState | null} target */
    over: (target) => {
      if (!latest.current?.byKeys) return;
      change({ target });
      say(hint(latest.current)[0]);
    },
    drop: async () => {
      const moving = latest.current;
      set(null);
      if (!moving?.target || isOne(moving.target, moving.server)) return;
      const { askMove, askMoveAll } = await plans();
      (moving.all ? askMoveAll : askMove)(moving.server, moving.target, tree.cluster);
    },
    /** What a card is while another one is moved. @param {import('./layout.js').Node} node */
    looks: (node) => {
      if (!state) return '';
      if (isOne(node.server, state.server)) return 'lifted';
      const over = isOne(node.server, state.target) ? ' over' : '';
      if (!state.targets) return over.trim();
      const found = state.targets.get(node.id);
      return (found && found.Act !== 'no' ? 'can' : 'cannot') + over;
    }
  };
}

/** @param {HTMLElement | null} ghost @param {import('./view.js').Point} point */
function follow(ghost, { clientX, clientY }) {
  if (ghost) ghost.style.transform = `translate(${Math.min(clientX + 14, window.innerWidth - ghost.offsetWidth - 8)}px, ${Math.min(clientY + 12, window.innerHeight - ghost.offsetHeight - 8)}px)`;
}

/** What the pointer carries, and what its drop would do. @param {{ moving: ReturnType<typeof useMoving> }} props */
export function Ghost({ moving: { state, ghost } }) {
  if (!state || state.byKeys) return null;
  const [text, kind] = hint(state);
  return html`<div class="ghost" ref=${ghost} data-kind=${kind}><b>${state.all ? `${many(state.server.CountReplicas, 'replica')} of ${state.server.Name}` : state.server.Name}</b><span>${text}</span></div>`;
}
