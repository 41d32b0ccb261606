/* What can be done with a cluster, with its recoveries, and with orchestray as a whole. */
import { read } from '../api.js';
import { get, hintOf } from '../store.js';
import { heir, makeMaster, operation } from './operations.js';
import { stepsOf } from './reading.js';
import { beginDowntime, endDowntime } from './registrations.js';
import { at, hoursField, named, owner, ownerField, query, quoted, reasonField } from './words.js';

/** @type {PlanField} */
const lastsField = { ...hoursField, options: [['30m', '30 min'], ['2h', '2 h'], ['8h', '8 h'], ['', 'No end']] };

/** @param {ClusterState} cluster @returns {Promise<ServerState[]>} */
async function serversOf(cluster) {
  const tree = get().tree;
  if (tree && tree.cluster.ClusterName === cluster.ClusterName) return tree.servers;
  return (await read(`v2/clusters/${encodeURIComponent(cluster.ClusterName)}/tree`)).Servers;
}

/** The best replica takes the place of a master that works. @param {ClusterState} cluster @returns {PlanAction} */
function switchMaster(cluster) {
  const { Reason: reason } = cluster.Successor, action = makeMaster(heir(cluster), cluster);
  return { ...action, id: 'switch-master', group: 'cluster', text: 'Switch master…', why: cluster.CandidateKey.Port ? action.why : `No replica of ${hintOf(cluster)} can be promoted${reason ? `: ${reason}` : ''}.` };
}

/** @param {ClusterState} cluster @returns {PlanAction} */
export function switchRecoveries(cluster) {
  const name = hintOf(cluster), route = encodeURIComponent(cluster.ClusterName), off = cluster.RecoveriesOff;
  return off
    ? { id: 'enable-recoveries', group: 'cluster', text: 'Recovery on…', why: '', title: `Recover ${name} automatically again`, verb: 'Switch on', gist: `It is ${off}. If its master is already down, a failover starts at once.`, routes: () => [`enable-recoveries/${route}`], command: () => `orchestray -c enable-recoveries -a ${quoted(name)}`, done: `${name} is recovered automatically again.` }
    : {
      id: 'disable-recoveries', group: 'cluster', text: 'Recovery off…', why: '', isDanger: true, title: `Switch automatic recovery off for ${name}`, verb: 'Switch off', gist: 'If its master dies, you must fail over manually. Other clusters are not affected.',
      values: { duration: '2h', reason: '', owner: owner() }, fields: [lastsField, reasonField, ...ownerField()],
      routes: ({ duration = '', reason = '', owner: by = '' }) => [`disable-recoveries/${route}${query({ owner: by, reason, duration })}`],
      command: ({ duration, reason = '' }) => `orchestray -c disable-recoveries -a ${quoted(name)} -u ${duration || '0s'} -r ${quoted(reason || 'reason')}`, done: `${name} is not recovered automatically.`
    };
}

/** @param {ClusterState} cluster @returns {PlanAction} */
const alias = (cluster) => ({
  id: 'alias', group: 'cluster', text: 'Rename…', why: '', title: `Rename ${hintOf(cluster)}`, verb: 'Save', gist: 'The alias stays the same when the master changes.', values: { alias: cluster.ClusterAlias },
  fields: [{ name: 'alias', label: 'Name', kind: 'text' }], routes: ({ alias: name = '' }) => [`set-cluster-alias/${encodeURIComponent(cluster.ClusterName)}${query({ alias: name })}`], done: ({ alias: name }) => `The cluster is called ${name} now.`
});

/** @param {ClusterState} cluster @returns {PlanAction} */
const acknowledge = (cluster) => ({
  id: 'acknowledge', group: 'cluster', text: 'Acknowledge…', why: '', title: `Acknowledge the recovery of ${hintOf(cluster)}`, verb: 'Acknowledge', gist: cluster.Rank === 0 ? 'Automatic failover is unblocked. The master is down, so a failover starts at once.' : `${cluster.Sentence} Acknowledging unblocks automatic failover.`, values: { comment: '' },
  fields: [{ name: 'comment', label: 'Comment', kind: 'text', hint: 'Cause and follow-up' }], routes: ({ comment = '' }) => [`ack-recovery/cluster/${encodeURIComponent(cluster.ClusterName)}${query({ comment })}`],
  command: ({ comment = '' }) => `orchestray -c ack-cluster-recoveries -a ${quoted(hintOf(cluster))} -r ${quoted(comment || 'comment')}`, done: 'Acknowledged.'
});

/** All actions for a cluster. @param {ClusterState} cluster @returns {PlanAction[]} */
export function ofCluster(cluster) {
  const name = hintOf(cluster), keys = async () => (await serversOf(cluster)).map((one) => one.InstanceKey);
  /** @type {PlanAction[]} */
  const found = cluster.Rank > 1 && cluster.Protection.Kind !== 'group' ? [switchMaster(cluster)] : [];
  if (cluster.State === 'Recovered' || cluster.IsBlocked) found.unshift(acknowledge(cluster));
  found.push(cluster.State === 'Downtime' ? endDowntime(name, keys, null) : beginDowntime(name, keys, null), switchRecoveries(cluster), alias(cluster), {
    id: 'forget-cluster', group: 'cluster', text: 'Forget…', why: '', isDanger: true, title: `Forget ${name} and its ${cluster.CountInstances} servers`, verb: 'Forget them', gist: 'They are no longer polled, and the cluster will not fail over.',
    routes: () => [`forget-cluster/${encodeURIComponent(cluster.ClusterName)}`], done: `${name} is forgotten.`
  });
  return found;
}

/** Everything at once. @returns {PlanAction[]} */
export function ofStanding() {
  const { standing, clusters } = get(), isOn = standing?.RecoveriesEnabled !== false;
  /** @type {PlanAction} */
  const recoveries = isOn
    ? {
      id: 'disable-global-recoveries', group: 'standing', text: 'Recovery off…', why: '', isDanger: true, title: 'Switch automatic recovery off, everywhere', verb: 'Switch off',
      gist: `If any of ${clusters?.length || 'the'} masters dies, you must fail over manually.`, values: { duration: '', reason: '', owner: owner() }, fields: [lastsField, reasonField, ...ownerField()],
      routes: ({ duration = '', reason = '', owner: by = '' }) => [`disable-global-recoveries${query({ owner: by, reason, duration })}`], command: ({ reason = '' }) => `orchestray -c disable-global-recoveries -r ${quoted(reason || 'reason')}`, done: 'Automatic recovery is off.'
    }
    : { id: 'enable-global-recoveries', group: 'standing', text: 'Recovery on…', why: '', title: 'Switch automatic recovery on', verb: 'Switch on', gist: 'Masters that are already down fail over at once.', routes: () => ['enable-global-recoveries'], command: () => 'orchestray -c enable-global-recoveries', done: 'Automatic recovery is on.' };
  return [recoveries, {
    id: 'discover', group: 'standing', text: 'Discover a server…', why: '', title: 'Discover a server', verb: 'Discover', gist: 'One server of a cluster is enough: its source and its replicas are found from there.', values: { host: '', port: '3306' },
    fields: [{ name: 'host', label: 'Host', kind: 'text', hint: 'db1.example.com' }, { name: 'port', label: 'Port', kind: 'text' }],
    routes: ({ host = '', port = '' }) => [`discover/${at({ Hostname: host.trim(), Port: Number(port) || 0 })}`], command: ({ host = '', port }) => `orchestray -c discover -i ${quoted(`${host || 'db1.example.com'}:${port}`)}`, done: ({ host }) => `${host} is now monitored.`
  }];
}

/** Promote a certain replica of a dead master, whatever is lost. @param {Key} master @param {Key} key @param {string} name @returns {PlanAction} */
export const force = (master, key, name) => operation({ id: 'force', group: 'recovery', text: 'Force…', isDanger: true, title: `Force ${name} to be the master`, verb: 'Force it, losing writes', done: `${name} is now the master. Transactions may have been lost.` },
  `force-master-takeover/${at(master)}/${at(key)}?accept-loss=true`);

/** Of a server that failed and was not recovered by itself. @param {ServerState} server @param {ClusterState} cluster @returns {PlanAction} */
export const recover = (server, cluster) => ({
  id: 'recover', group: 'problem', text: 'Recover now…', why: server.IsReachable ? `${server.Name} is reachable: there is nothing to recover.` : '', title: `Recover from the failure of ${server.Name}`, verb: 'Recover', gist: 'Runs the recovery now, even if automatic recovery is off or blocked.',
  ...(server.Role === 'master' ? { planOf: async () => rehearsed(await read(`v2/clusters/${encodeURIComponent(cluster.ClusterName)}/rehearsal`)) } : {}),
  routes: () => [`recover/${at(server.InstanceKey)}`], command: () => `orchestray -c recover -i ${named(server.InstanceKey)}`, done: `The recovery of ${server.Name} is complete.`
});

/** @param {any} found a rehearsal @returns {Partial<ShownPlan>} */
const rehearsed = (found) => ({ gist: found.OnRequest, steps: stepsOf(found.Steps), notes: found.Notes });
