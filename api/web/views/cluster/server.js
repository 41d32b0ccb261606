/* About a server: what is wrong with it, what can be done, what it is. */
import { html, useEffect, useState } from '../../kit.js';
import { Curve, Icon, Mark } from '../../marks.js';
import { Live, Named, Time, useReading } from '../../parts.js';
import { useStore } from '../../store.js';
import { isLate, lagWords } from '../../tree/card.js';
import { idOf } from '../../tree/layout.js';
import { clock, count, day, many, now, parse, span } from '../../words.js';
import { Acts, Group, Remedy } from './parts.js';

/** @type {Record<string, string>} */
const RUNS = { running: 'Running', stopped: 'Stopped', connecting: 'Connecting', unknown: 'Unknown', '': 'Unknown' };

const AGAIN_MS = 5000;

/** What changes with each transaction is not in the stream: it is read for the one server that is looked at. @param {ServerState} server */
function useMoving({ InstanceKey: { Hostname, Port }, Moving }) {
  const [round, setRound] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => { if (!document.hidden) setRound((n) => n + 1); }, AGAIN_MS);
    return () => clearInterval(timer);
  }, []);
  const { value } = useReading(`instance/${encodeURIComponent(Hostname)}/${Port}`, { fresh: round });
  if (!value?.Key) return Moving;
  const { LogFile, LogPos } = value.SelfBinlogCoordinates;
  return { ExecutedGtidSet: value.ExecutedGtidSet || Moving.ExecutedGtidSet, BinlogCoordinates: LogFile ? `${LogFile}:${LogPos}` : '', UptimeSeconds: value.Uptime, LastSeen: value.LastSeenTimestamp };
}

/** @param {string} role */
const roleWords = (role) => role && `${role.charAt(0).toUpperCase()}${role.slice(1)}.`;

/** @param {{ server: ServerState, tree: Tree, plans: import('./parts.js').Plans, close: () => void }} props */
export function AboutServer({ server, tree, plans, close }) {
  const reasonable = useStore((state) => state.session?.ReasonableLagSeconds);
  /** @type {import('./parts.js').Action[]} */
  const actions = plans ? plans.serverActions(server, tree.cluster) : [];
  const of = (/** @type {string} */ group) => actions.filter((one) => one.group === group);
  const source = tree.servers.find((one) => idOf(one.InstanceKey) === idOf(server.SourceKey));
  const { Downtime: downtime, Group: group } = server;
  const moving = useMoving(server);
  const seen = parse(moving.LastSeen);
  const until = downtime ? parse(downtime.EndsAt) : 0;
  const finding = tree.cluster.Findings.find((one) => one.Severity !== 'info' && idOf(one.InstanceKey) === idOf(server.InstanceKey));
  const [first, ...more] = of('server');
  return html`<header><div><h2 title=${idOf(server.InstanceKey)}>${server.Name}</h2><p>${roleWords(server.Role)} ${server.CountReplicas > 0 && `${many(server.CountReplicas, 'server replicates', 'servers replicate')} from it.`}</p></div>
      <button class="quiet" aria-label="Close" title="Close (Esc)" onClick=${close}><${Icon} name="close" /></button></header>
    ${server.Tone !== 'ok' && html`<div class=${`problem tone-${server.Tone}`}><${Mark} name=${server.Tone} /><div><p><${Named} text=${server.Sentence || server.Brief} /></p>${server.Error && html`<code tabindex="0">${server.Error}</code>`}
      ${finding && html`<${Remedy} finding=${finding} />`}
      ${of('problem').length > 0 && html`<div class="actions"><${Acts} plans=${plans} actions=${of('problem')} /></div>`}</div></div>`}
    ${of('move').length > 0 && html`<div class="actions"><${Acts} plans=${plans} actions=${of('move')} /></div>`}
    ${server.SourceKey.Port > 0 && html`<${Group} title="Replication" plans=${plans} actions=${of('replication')} rows=${[
      ['Source', html`<span title=${idOf(server.SourceKey)}>${source?.Name || idOf(server.SourceKey)}</span>`],
      ...server.Channels.filter((one) => idOf(one.SourceKey) !== idOf(server.SourceKey)).map((one) => /** @type {[string, any]} */ ([`Channel ${one.Name}`, idOf(one.SourceKey)])),
      ['IO thread', RUNS[server.Receiver] || server.Receiver, server.Receiver === 'running' ? '' : 'warn'], ['SQL thread', RUNS[server.Applier] || server.Applier, server.Applier === 'running' ? '' : 'warn'],
      ['Lag', html`<span class="trend" title=${reasonable ? `Up to ${reasonable} s is reasonable` : null}>${server.LagTrend.length > 1 && html`<${Curve} values=${server.LagTrend} top=${Math.max(2, ...server.LagTrend.map(Number)) * 1.1} width=${72} height=${18} />`}${lagWords(server) || 'Unknown'}</span>`, isLate(server) ? 'warn' : ''],
      ['Queued transactions', server.QueuedTransactions === null ? 'Unknown' : count(server.QueuedTransactions)], server.DelaySeconds > 0 && ['Delayed', span(server.DelaySeconds)], ['Semi-sync', server.IsSemiSync ? 'Acknowledges' : 'Off']]} />`}
    <${Group} title="Data" plans=${plans} actions=${of('data')} rows=${[
      ['Access', server.IsReachable ? (server.IsReadOnly ? 'Read-only' : 'Writable') : 'Unknown'], group && ['Group', `${group.Role.toLowerCase()}, ${group.State.toLowerCase()}`],
      server.ExternalSources.length > 0 && ['External source', server.ExternalSources.map(idOf).join(', ')],
      server.GtidMode && ['GTID', server.GtidMode.charAt(0) + server.GtidMode.slice(1).toLowerCase()],
      moving.ExecutedGtidSet && ['Executed', html`<code>${[...new Set(moving.ExecutedGtidSet.split(','))].join(',')}</code>`],
      ['Errant', server.ErrantGtidSet ? html`<code title=${many(server.CountErrant, 'transaction')}>${server.ErrantGtidSet}</code>` : 'None', server.ErrantGtidSet ? 'warn' : ''],
      ['Binary log', server.HasBinlog ? html`<code>${moving.BinlogCoordinates || 'On'}</code>` : 'Off'], server.HasBinlog && server.BinlogFormat && ['Format', server.BinlogFormat]]} />
    <${Group} title="If the master dies" plans=${plans} actions=${of('rule')} rows=${[['Promotion rule', server.PromotionRule.replace('_', ' ')], ['Would be', server.IfMasterDied]]} />
    <${Group} title="Server" plans=${plans} actions=${first ? [first] : []} rows=${[
      ['Address', html`<code>${idOf(server.InstanceKey)}</code>`], ['Version', `${server.Flavor} ${server.Version}`], server.DataCenter && ['Data center', [server.DataCenter, server.Region, server.Environment].filter(Boolean).join(', ')],
      server.IsReachable && moving.UptimeSeconds !== null && ['Uptime', span(moving.UptimeSeconds)], ['Last seen', !seen ? 'Never' : server.IsReachable ? html`<${Live} read=${() => `${span((now() - seen) / 1000)} ago`} />` : html`<${Time} at=${seen} withDay />`],
      server.Tags.length > 0 && ['Tags', server.Tags.join(', ')], server.Pools.length > 0 && ['Pools', server.Pools.join(', ')],
      downtime && ['Downtime', `until ${day(until) === 'Today' ? '' : `${day(until)} `}${clock(until, false)}, ${downtime.Owner}: ${downtime.Reason}`], server.Maintenance && ['Maintenance', server.Maintenance]]} />
    ${more.length > 0 && html`<div class="actions"><${Acts} plans=${plans} actions=${more} /></div>`}`;
}
