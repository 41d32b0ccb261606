/* Operations on one server, in the words of its buttons. Each has a dry run: the plan, or the refusal, of the server
   is shown before anything changes. Here is only refused what can be seen on the card. */
import { isSame } from '../store.js';
import { many } from '../words.js';
import { at, named, query } from './words.js';

/** An operation with a dry run. @param {Partial<PlanAction> & { id: string, text: string, title: string, verb: string, done: PlanAction['done'] }} more @param {string} route @returns {PlanAction} */
export const operation = (more, route) => ({ group: 'replication', why: '', isPlanned: true, routes: () => [route], ...more });

/** Of all replication together. @param {ServerState} server */
const runs = (server) => server.Receiver !== 'stopped' && server.Applier !== 'stopped' && server.Applier !== 'none';

/** @param {ServerState} server */
const silent = (server) => (server.IsReachable ? '' : `${server.Name} is unreachable.`);

/** @param {ServerState} server @param {ServerState} target @returns {PlanAction} */
export function move(server, target) {
  const before = server.SourceKey;
  return operation({
    id: 'move', group: 'move', text: 'Move…', title: `Move ${server.Name} to replicate from ${target.Name}`, verb: 'Move', done: `${server.Name} replicates from ${target.Name}.`,
    ...(before.Port ? { back: () => move({ ...server, SourceKey: target.InstanceKey }, { ...target, InstanceKey: before, Name: named(before) }) } : {})
  }, `relocate/${at(server.InstanceKey)}/${at(target.InstanceKey)}`);
}

/** @param {ServerState} server @param {ServerState} target @returns {PlanAction} */
export const moveReplicas = (server, target) => operation({
  id: 'move-replicas', group: 'move', text: 'Move its replicas…', title: `Move the replicas of ${server.Name} to replicate from ${target.Name}`, verb: 'Move them',
  done: `The replicas of ${server.Name} now replicate from ${target.Name}.`
}, `relocate-replicas/${at(server.InstanceKey)}/${at(target.InstanceKey)}`);

/** @param {ServerState} server @param {ClusterState} cluster @returns {PlanAction} */
export function makeMaster(server, cluster) {
  const { ClusterAlias: alias, ClusterName: own } = cluster, of = alias && alias !== own ? ` of ${alias}` : '', name = alias || own;
  const why = silent(server) || (cluster.Rank === 0 && `${name} has no master: see its recovery.`) || (cluster.Rank === 1 && 'A recovery is running in this cluster. Wait for it to finish.') ||
    (server.PromotionRule === 'must_not' && `${server.Name} has the promotion rule must_not.`) || (server.DelaySeconds > 0 && `${server.Name} is a delayed replica.`) || '';
  return operation({
    id: 'make-master', group: 'move', text: 'Make master…', why, title: `Make ${server.Name} the master${of}`, verb: 'Switch master', done: `${server.Name} is the master${of} now.`,
    fields: [{ name: 'end-transactions', label: 'Kill connections on the old master that block the switch', kind: 'check', isOptional: true }],
    routes: (values) => [`graceful-master-takeover-auto/${at(cluster.MasterKey)}/${at(server.InstanceKey)}${query({ 'end-transactions': values['end-transactions'] || '' })}`]
  }, '');
}

/** What the overview knows of the next master. @param {ClusterState} cluster @returns {any} */
export const heir = ({ CandidateKey: key, CandidateName: name }) => ({ InstanceKey: key, Name: name, IsReachable: true, PromotionRule: '', DelaySeconds: 0 });

/** Its source has a name that leads nowhere: so it is the root of a tree of its own. @param {ServerState} server */
const isDetached = (server) => !server.SourceKey.Port && !server.Group && !['none', 'unknown'].includes(server.Receiver);

/** @param {ServerState} server @returns {PlanAction[]} */
function replication(server) {
  const { InstanceKey: key, Name: name } = server, why = silent(server);
  const start = operation({ id: 'start', text: 'Start…', why, title: `Start replication on ${name}`, verb: 'Start', done: `${name} replicates again.` }, `start-replica/${at(key)}`);
  return [
    runs(server) ? operation({ id: 'stop', text: 'Stop…', why, title: `Stop replication on ${name}`, verb: 'Stop', done: `Replication on ${name} is stopped.`, back: () => start }, `stop-replica/${at(key)}`) : start,
    operation({ id: 'restart', text: 'Restart…', why, title: `Restart replication on ${name}`, verb: 'Restart', done: `Replication on ${name} was restarted.` }, `restart-replica/${at(key)}`),
    isDetached(server)
      ? operation({ id: 'reattach', text: 'Reattach…', why, title: `Reattach ${name} to its source`, verb: 'Reattach', done: `${name} is reattached.` }, `reattach-replica/${at(key)}`)
      : operation({ id: 'detach', text: 'Detach…', why, title: `Detach ${name} from its source`, verb: 'Detach', done: `${name} is detached.` }, `detach-replica/${at(key)}`),
    operation({ id: 'reset', text: 'Reset…', why, isDanger: true, title: `Reset replication on ${name}`, verb: 'Reset', done: `${name} is no longer a replica.` }, `reset-replica/${at(key)}`)
  ];
}

/** Beside a problem that can be mended. @param {ServerState} server @returns {PlanAction[]} */
function repairs(server) {
  const { InstanceKey: key, Name: name } = server, why = silent(server);
  const found = [];
  if (server.Error && server.Applier === 'stopped') {
    found.push(operation({ id: 'retry', group: 'problem', text: 'Try again…', why, title: `Start replication on ${name}`, verb: 'Start', done: `${name} is retrying.` }, `start-replica/${at(key)}`),
      operation({ id: 'skip', group: 'problem', text: 'Skip this transaction…', why, isDanger: true, title: `Skip one transaction on ${name}`, verb: 'Skip it', done: `${name} skipped the transaction.` }, `skip-query/${at(key)}`));
  }
  return found;
}

/** @param {ServerState} server @returns {PlanAction[]} */
function errant({ InstanceKey: key, Name: name, ...server }) {
  if (!server.CountErrant || server.Flavor === 'MariaDB') return [];
  const why = server.IsReachable ? '' : `${name} is unreachable.`;
  return [
    operation({ id: 'inject', group: 'data', text: 'Inject errant…', why, title: `Put empty transactions for the errant ones of ${name} on the master`, verb: 'Inject them', done: `${name} no longer has errant transactions.` }, `gtid-errant-inject-empty/${at(key)}`),
    operation({ id: 'forget-errant', group: 'data', text: 'Remove errant GTIDs…', why, isDanger: true, title: `Remove the errant GTIDs of ${name}`, verb: 'Wipe its binary logs', done: `${name} no longer has errant GTIDs.` }, `gtid-errant-reset-master/${at(key)}`)
  ];
}

/** @param {ServerState} server @returns {PlanAction} */
function writes(server) {
  const { InstanceKey: key, Name: name } = server, isMaster = server.Role === 'master', why = silent(server);
  return server.IsReadOnly
    ? operation({ id: 'open', group: 'data', text: 'Make writable…', why, isDanger: !isMaster, title: `Make ${name} writable`, verb: 'Make it writable', done: `${name} is writable.` }, `set-writeable/${at(key)}`)
    : operation({ id: 'close', group: 'data', text: 'Make read-only…', why, isDanger: isMaster, title: `Make ${name} read-only`, verb: 'Make it read-only', done: `${name} is read-only.` }, `set-read-only/${at(key)}`);
}

/** An operation that is refused if it cannot save what it deletes, until the loss is accepted. @type {typeof operation} */
const deleting = (more, route) => operation({ ...more, routes: (values) => [`${route}${values['accept-loss'] ? '?accept-loss=true' : ''}`] }, route);

/** @param {ServerState} server @returns {PlanAction} */
const rebuild = (server) => deleting({
  id: 'rebuild', group: 'data', text: 'Rebuild…', why: silent(server), isDanger: true, title: `Rebuild ${server.Name}`, verb: 'Delete its data and rebuild',
  done: `${server.Name} is rebuilt and replicates from the master.`
}, `rebuild/${at(server.InstanceKey)}`);

/** Of an old master that was left behind. @param {ServerState} server @returns {PlanAction[]} */
const returning = ({ InstanceKey: key, Name: name, ...server }) => [
  operation({ id: 'rejoin', group: 'move', text: 'Rejoin…', why: server.IsReachable ? '' : `${name} is unreachable.`, title: `Rejoin ${name} as a replica`, verb: 'Rejoin', done: `${name} is a replica of the new master.` }, `rejoin/${at(key)}`),
  deleting({ id: 'rewind', group: 'data', text: 'Rewind…', why: server.IsReachable ? '' : `${name} is unreachable.`, isDanger: true, title: `Rewind ${name}`, verb: 'Undo its transactions and rejoin', done: `${name} is rewound and replicates from the master.` }, `rewind/${at(key)}`),
  {
    id: 'end-deposal', group: 'move', text: 'Stop fencing…', why: '', isDanger: true, title: `Stop fencing ${name}`, verb: 'Stop fencing',
    gist: 'It is no longer kept read-only, and leaves the cluster. Clients that still know its address can write to it.', routes: () => [`end-deposal/${at(key)}`], done: `${name} is no longer fenced.`
  }
];

/** @param {ServerState} server @param {ClusterState} cluster @returns {PlanAction[]} */
export function operations(server, cluster) {
  const isReplica = server.SourceKey.Port > 0 && !server.Group && server.Role !== 'master';
  return [
    ...repairs(server),
    ...(isReplica ? [{ ...move(server, server), why: silent(server) }] : []),
    ...(isReplica && isSame(server.SourceKey, cluster.MasterKey) ? [makeMaster(server, cluster)] : []),
    ...(isSame(server.InstanceKey, cluster.MasterKey) && server.IsReachable && cluster.CandidateKey.Port ? [{ ...makeMaster(heir(cluster), cluster), id: 'switch-master', text: `Switch to ${cluster.CandidateName}…` }] : []),
    ...(server.CountReplicas > 0 ? [{ ...moveReplicas(server, server), text: `Move its ${many(server.CountReplicas, 'replica')}…` }] : []),
    ...(server.Role === 'old master' ? returning(server) : []),
    ...(server.SourceKey.Port > 0 || isDetached(server) ? replication(server) : []),
    writes(server), ...errant(server),
    ...(!server.Group && !server.CountReplicas && (server.Role !== 'master' || server.IsReadOnly) ? [rebuild(server)] : [])
  ];
}
