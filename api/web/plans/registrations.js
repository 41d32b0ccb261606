/* What is registered about servers: rules, downtimes, labels, and whether they are known at all. */
import { read } from '../api.js';
import { clock, parse } from '../words.js';
import { at, hoursField, named, owner, ownerField, query, quoted, reasonField } from './words.js';

/** @param {ServerState} server @returns {PlanAction} */
const rule = (server) => ({
  id: 'rule', group: 'rule', text: 'Change…', why: '', title: `May ${server.Name} become master?`, verb: 'Save',
  gist: 'The most up-to-date replica is preferred; this rule breaks ties. It lasts an hour, or as long as CandidateInstanceExpireMinutes says, unless it is registered again.',
  values: { rule: server.PromotionRule || 'neutral' },
  fields: [{ name: 'rule', label: 'Rule', kind: 'choice', options: [['prefer', 'Prefer'], ['neutral', 'Neutral'], ['prefer_not', 'Prefer not'], ['must_not', 'Never']] }],
  routes: ({ rule: chosen = '' }) => [`register-candidate/${at(server.InstanceKey)}/${chosen}`], command: ({ rule: chosen }) => `orchestray -c register-candidate -i ${named(server.InstanceKey)} -R ${chosen}`,
  done: `The promotion rule of ${server.Name} is saved.`
});

/** Of one server or of all of a cluster. @param {string} name @param {() => Key[] | Promise<Key[]>} keys @param {Key | null} single @returns {PlanAction} */
export const beginDowntime = (name, keys, single) => ({
  id: 'downtime', group: single ? 'server' : 'cluster', text: 'Downtime…', why: '', title: `Downtime for ${name}`, verb: 'Begin',
  gist: 'Its problems stay visible, in grey. It is not recovered automatically.', values: { duration: '2h', reason: '', owner: owner() },
  fields: [hoursField, reasonField, ...ownerField()], done: `The downtime of ${name} has begun.`,
  routes: async ({ duration = '', reason = '', owner: by = '' }) => (await keys()).map((key) => `begin-downtime/${at(key)}${query({ owner: by, reason, duration })}`),
  ...(single ? { command: ({ duration = '', reason = '' }) => `orchestray -c begin-downtime -i ${named(single)} -u ${duration} -r ${quoted(reason || 'reason')}` } : {})
});

/** @param {string} name @param {() => Key[] | Promise<Key[]>} keys @param {Key | null} single @returns {PlanAction} */
export const endDowntime = (name, keys, single) => ({
  id: 'end-downtime', group: single ? 'server' : 'cluster', text: 'End downtime…', why: '', title: `End the downtime of ${name}`, verb: 'End it', gist: 'It is recovered automatically again, and its problems are shown.',
  routes: async () => (await keys()).map((key) => `end-downtime/${at(key)}`), done: `The downtime of ${name} has ended.`, ...(single ? { command: () => `orchestray -c end-downtime -i ${named(single)}` } : {})
});

/** @param {ServerState} server @returns {PlanAction} */
const maintenance = ({ InstanceKey: key, Name: name, Maintenance: lasting }) => (lasting
  ? { id: 'end-maintenance', group: 'server', text: 'End maintenance…', why: '', title: `End the maintenance of ${name}`, verb: 'End it', gist: `Now: ${lasting}`, routes: () => [`end-maintenance/${at(key)}`], command: () => `orchestray -c end-maintenance -i ${named(key)}`, done: `The maintenance of ${name} has ended.` }
  : {
    id: 'maintenance', group: 'server', text: 'Maintenance…', why: '', title: `Maintenance of ${name}`, verb: 'Begin', gist: 'For ten minutes, this server is not recovered automatically. If it is the master, automatic failover is paused.', values: { reason: '', owner: owner() }, fields: [reasonField, ...ownerField()],
    routes: ({ reason = '', owner: by = '' }) => [`begin-maintenance/${at(key)}${query({ owner: by, reason })}`], command: ({ reason = '' }) => `orchestray -c begin-maintenance -i ${named(key)} -r ${quoted(reason || 'reason')}`, done: `The maintenance of ${name} has begun.`
  });

/** @param {ServerState} server @returns {PlanAction[]} */
function labels({ InstanceKey: key, Name: name, Tags: tags, Pools: pools }) {
  /** The whole pool is written anew: its other members are read first. @param {string} pool @param {boolean} isIn */
  const pooled = async (pool, isIn) => {
    /** @type {Key[]} */
    const members = (await read('v2/pools'))[pool] || [];
    const others = members.filter((one) => one.Hostname !== key.Hostname || one.Port !== key.Port);
    return [`submit-pool-instances/${encodeURIComponent(pool)}${query({ instances: [...others, ...(isIn ? [key] : [])].map((one) => `${one.Hostname}:${one.Port}`).join(',') })}`];
  };
  /** @type {PlanAction[]} */
  const found = [
    { id: 'tag', group: 'server', text: 'Tag…', why: '', title: `Tag ${name}`, verb: 'Add', values: { tag: '' }, fields: [{ name: 'tag', label: 'Tag', kind: 'text', hint: 'name=value' }], routes: ({ tag = '' }) => [`tag/${at(key)}${query({ tag })}`], command: ({ tag }) => `orchestray -c tag -i ${named(key)} -t ${quoted(tag || 'name=value')}`, done: ({ tag }) => `${name} is tagged ${tag}.` },
    { id: 'pool', group: 'server', text: 'Add to pool…', why: '', title: `Add ${name} to a pool`, verb: 'Add', gist: 'A pool is forgotten after an hour, or as long as InstancePoolExpiryMinutes says, unless it is submitted again.', values: { pool: '' }, fields: [{ name: 'pool', label: 'Pool', kind: 'text', hint: 'reads' }], routes: ({ pool = '' }) => pooled(pool, true), done: ({ pool }) => `${name} is in the pool ${pool}.` }
  ];
  const [tag = ''] = tags, [pool = ''] = pools;
  if (tag) found.push({ id: 'untag', group: 'server', text: 'Remove tag…', why: '', title: `Remove a tag of ${name}`, verb: 'Remove', values: { tag }, fields: [{ name: 'tag', label: 'Tag', kind: 'choice', options: tags.map((one) => [one, one]) }], routes: (values) => [`untag/${at(key)}${query({ tag: values.tag || '' })}`], command: (values) => `orchestray -c untag -i ${named(key)} -t ${quoted(values.tag || '')}`, done: (values) => `${name} no longer has the tag ${values.tag}.` });
  if (pool) found.push({ id: 'unpool', group: 'server', text: 'Take out of pool…', why: '', title: `Take ${name} out of a pool`, verb: 'Take it out', values: { pool }, fields: [{ name: 'pool', label: 'Pool', kind: 'choice', options: pools.map((one) => [one, one]) }], routes: (values) => pooled(values.pool || '', false), done: (values) => `${name} is no longer in the pool ${values.pool}.` });
  return found;
}

/** @param {ServerState} server @returns {PlanAction} */
const forget = ({ InstanceKey: key, Name: name }) => ({
  id: 'forget', group: 'server', text: 'Forget…', why: '', isDanger: true, title: `Forget ${name}`, verb: 'Forget it', gist: 'It is no longer polled and leaves the tree. A server that still replicates in this cluster is soon discovered again.',
  routes: () => [`forget/${at(key)}`], command: () => `orchestray -c forget -i ${named(key)}`, done: `${name} is forgotten.`
});

/** @param {ServerState} server @returns {PlanAction[]} */
export function registrations(server) {
  const { InstanceKey: key, Name: name, Downtime: downtime } = server;
  const down = downtime ? endDowntime(name, () => [key], key) : beginDowntime(name, () => [key], key);
  if (downtime) down.gist = `${downtime.Reason}, until ${clock(parse(downtime.EndsAt), false)} (${downtime.Owner}). Afterwards it is recovered automatically again, and its problems are shown.`;
  return [rule(server), down, maintenance(server), ...labels(server), forget(server)];
}
