/* If the master died: who would take over and why, what would happen, what would hold it back. Others may be supposed
   dead too; they stand in the address, so that the question can be sent to a colleague. */
import { html, useRef } from '../kit.js';
import { Icon, Mark } from '../marks.js';
import { ClusterHead, Empty, Failed, Named, Waiting, useReading, useTitle } from '../parts.js';
import { stepsOf } from '../plans/reading.js';
import { sentence } from '../plans/words.js';
import { Link, go, path } from '../router.js';
import { clusterOf, useStore } from '../store.js';
import { keyText, list, many, millis, span } from '../words.js';

const SHOWN = 12;

/** @param {{ params: { hint: string }, query: URLSearchParams }} props */
export function Rehearsal({ params: { hint }, query }) {
  const cluster = useStore(() => clusterOf(hint)), isKnown = useStore((state) => state.clusters !== null);
  useTitle(`${hint}, if the master died`);
  if (!cluster) return isKnown ? html`<${Empty}>No cluster is called ${hint}. <${Link} class="link" to="">All clusters</${Link}></${Empty}>` : html`<${Waiting} rows=${8} />`;
  return html`<div class="sheet"><${ClusterHead} cluster=${cluster} tab="rehearsal" /><${Question} key=${hint} cluster=${cluster} hint=${hint} dead=${(query.get('dead') || '').split(',').filter(Boolean)} /></div>`;
}

/** With the server's name in bold. @param {string} headline @param {string} name */
const lead = (headline, name) => (name && headline.startsWith(name) ? html`<b>${name}</b>${headline.slice(name.length)}` : headline);

/** What speaks for a server is no news of one that may not be promoted. @param {Rehearsal['Candidates'][0]} candidate */
const reasons = ({ MayBePromoted: may, Reasons: all, Drawbacks: against }) => [...new Set(may || !against.length ? all : against)];

/** What was shown before stays until the next answer. @template T @param {T | null} value @returns {T | null} */
function useKept(value) {
  const kept = useRef(value);
  if (value) kept.current = value;
  return kept.current;
}

/** @param {{ cluster: ClusterState, hint: string, dead: string[] }} props */
function Question({ cluster, hint, dead }) {
  const seq = useStore((state) => state.seq), base = `v2/clusters/${encodeURIComponent(hint)}`;
  const fresh = [seq, cluster.State, cluster.MasterName, cluster.Successor.Outcome, cluster.Successor.Name].join('/');
  const { value, error, again } = useReading(`${base}/rehearsal${dead.length ? `?dead=${encodeURIComponent(dead.join(','))}` : ''}`, { fresh });
  const { value: tree } = useReading(`${base}/tree`, { fresh: `${cluster.CountInstances}/${cluster.MasterName}/${cluster.Tone}` });
  /** @type {Map<string, ServerState>} */
  const servers = new Map(((tree && tree.Servers) || []).map((/** @type {ServerState} */ one) => [keyText(one.InstanceKey), one]));
  /** @param {string} key */
  const nameOf = (key) => servers.get(key)?.Name || key.replace(/:3306$/, '');
  const known = useKept(/** @type {Rehearsal | null} */ (value));
  if (cluster.Rank < 2 || known?.IsMasterDead) return html`<div class="page"><${Empty}>${cluster.MasterName} is already down. ${cluster.RecoveryUID && html`<${Link} class="link" to=${path('recovery', cluster.RecoveryUID)}>See its recovery</${Link}>`}</${Empty}></div>`;
  if (error) return html`<div class="page"><${Failed} error=${error} again=${again} /></div>`;
  if (!known) return html`<div class="page"><${Waiting} rows=${8} /></div>`;
  const { Successor: next } = known;
  /** @param {string} key @param {boolean} isDead */
  const suppose = (key, isDead) => {
    const all = isDead ? [...dead, key] : dead.filter((one) => one !== key);
    go(`${path('rehearsal', hint)}${all.length ? `?dead=${all.map(encodeURIComponent).join(',')}` : ''}`, { replace: true, quietly: true });
  };
  return html`<div class="page rehearsal" aria-busy=${value ? null : 'true'}>
    <section class=${`verdict ${next.Outcome}`} role="status"><p class="if">If <${Named} text=${list([cluster.MasterName, ...dead.map(nameOf)])} /> died now</p>
      <h2><${Mark} name=${next.Outcome} /><span>${lead(known.Headline, next.Name)}</span></h2>
      <p>${next.Seconds !== null && html`<span>No writes for about <b>${span(next.Seconds)}</b>. </span>`}<${Named} text=${known.LossSentence} /></p></section>
    <div class="columns">
      <div><section><h3>Next in line<span>Assume it is down too</span></h3><${Ranking} found=${known} hint=${hint} servers=${servers} dead=${dead} suppose=${suppose} nameOf=${nameOf} /></section>
        ${!dead.length && known.Survival.length > 0 && html`<section class="survival"><h3>What this cluster would survive</h3><${Survival} losses=${known.Survival} nameOf=${nameOf} /></section>`}</div>
      <div>${known.Steps.length > 0 && html`<section><h3>What would happen</h3><${Expected} steps=${known.Steps} nameOf=${nameOf} /></section>`}
        <section><h3>What would block it</h3>${known.HeldBackBy.length
          ? html`<ul class="points">${known.HeldBackBy.map((one) => html`<li class=${`tone-${one.Effect === 'prevents' ? 'down' : 'warn'}`}><${Mark} name=${one.Effect === 'prevents' ? 'down' : 'warn'} /><div><b><${Named} text=${sentence(one.Message)} /></b>
            <span>${[one.Effect === 'delays' ? 'It would be delayed.' : one.Effect === 'endangers' ? 'It could fail.' : '', one.SecondsLeft > 0 ? `Expires in ${span(one.SecondsLeft)}.` : ''].join(' ')} <${Named} text=${one.Fix ? sentence(one.Fix) : ''} /></span></div></li>`)}</ul>`
          : html`<p class="none"><${Mark} name="ok" />Nothing. It would start automatically.</p>`}</section>
        ${known.Better.length > 0 && html`<section><h3>Improvements</h3><ul class="points">${known.Better.map((one) => html`<li><${Icon} name="plus" /><div><b>${one.Text}</b><span><${Named} text=${one.Detail} /></span></div></li>`)}</ul></section>`}
        ${known.Notes.length > 0 && html`<section><h3>Also</h3><ul class="points">${known.Notes.map((one) => html`<li><${Icon} name="next" /><div><span><${Named} text=${sentence(one)} /></span></div></li>`)}</ul></section>`}</div></div></div>`;
}

/**
 * @param {{ found: Rehearsal, hint: string, servers: Map<string, ServerState>, dead: string[], suppose: (key: string, isDead: boolean) => void, nameOf: (key: string) => string }} props
 */
function Ranking({ found, hint, servers, dead, suppose, nameOf }) {
  const rest = found.Candidates.length - SHOWN;
  let place = 0;
  // One that is supposed dead may not be among them any more: its switch has to stay.
  const gone = dead.filter((key) => !found.Candidates.some((one) => keyText(one.InstanceKey) === key));
  const rows = [...found.Candidates.slice(0, SHOWN).map((one) => ({ key: keyText(one.InstanceKey), may: one.MayBePromoted, why: reasons(one) })), ...gone.map((key) => ({ key, may: false, why: ['assumed down'] }))];
  if (!rows.length) return html`<p class="none"><${Mark} name="none" />It has no replica.</p>`;
  return html`<ol class="ranking">${rows.map(({ key, may, why }) => {
    const server = servers.get(key), name = nameOf(key), isSupposed = dead.includes(key), isSilent = server ? !server.IsReachable : false;
    place += may ? 1 : 0;
    return html`<li key=${key} class=${`${may ? '' : 'out'}${may && place === 1 ? 'first' : ''}`}><span class="place">${may ? place : '–'}</span>
      <div><${Link} to=${path('cluster', hint, ...key.split(/:(?=\d+$)/))} title=${key}>${name}</${Link}><span class="where">${server && [server.DataCenter, server.Version, server.IsSemiSync && 'semi-sync'].filter(Boolean).join(' · ')}</span></div>
      <p><${Named} text=${isSupposed ? 'Assumed down.' : sentence(why.join(', '))} /></p>
      <label class="switch"><input type="checkbox" checked=${isSupposed || isSilent} disabled=${isSilent && !isSupposed} aria-label=${`Suppose ${name} died too`} onChange=${(/** @type {any} */ event) => suppose(key, event.target.checked)} /><i></i></label></li>`;
  })}${rest > 0 && html`<li class="rest">${many(rest, 'more', 'more')}, none better than these.</li>`}</ol>`;
}

/** What is done side by side takes as long as the slowest. @param {{ steps: Rehearsal['Steps'], nameOf: (key: string) => string }} props */
function Expected({ steps, nameOf }) {
  const times = new Map(steps.map((one) => [one.Number, one.ExpectedMs]));
  return html`<ol class="steps timed">${stepsOf(/** @type {any} */ (steps), (key) => nameOf(keyText(key))).map(({ names, text, numbers }) => {
    const known = numbers.map((number) => times.get(number)).filter((ms) => typeof ms === 'number');
    return html`<li><span>${names.length > 0 && html`<b title=${names.join(', ')}>${names.length > 2 ? `${names.length} servers` : html`<${Named} text=${list(names)} />`}</b> `}<${Named} text=${text} /></span><i>${known.length ? millis(Math.max(...known)) : ''}</i></li>`;
  })}</ol>`;
}

/** @type {Record<string, string>} */
const OUTCOMES = { 'writes-continue': 'writes continue', 'automatic-failover': 'automatic failover', 'needs-human': 'needs a human' };

/** Losses with the same outcome share a line. @param {{ losses: Rehearsal['Survival'], nameOf: (key: string) => string }} props */
function Survival({ losses, nameOf }) {
  /** @type {Map<string, { loss: Rehearsal['Survival'][0], names: string[] }>} */
  const lines = new Map();
  for (const loss of losses) {
    const same = [loss.Kind, loss.Outcome, loss.Detail].join(), line = lines.get(same) || { loss, names: [] };
    line.names.push(loss.Kind === 'server' ? nameOf(loss.Lost) : loss.Lost);
    lines.set(same, line);
  }
  return html`<ul class="points">${[...lines.values()].map(({ loss, names }) => {
    const tone = loss.Outcome === 'needs-human' ? 'down' : loss.Fix ? 'warn' : 'ok', isServer = loss.Kind === 'server';
    const lost = isServer && names.length > 3 ? `any one of ${names.length} replicas` : `${isServer ? '' : 'data center '}${names.join(' or ')}`;
    return html`<li class=${`tone-${tone}`}><${Mark} name=${tone} /><div><b title=${names.join(', ')}>Loss of ${lost}: ${OUTCOMES[loss.Outcome]}</b>
      <span><${Named} text=${[loss.Detail && sentence(loss.Detail), loss.Fix && `Fix: ${loss.Fix}.`].join(' ')} /></span></div></li>`;
  })}</ul>`;
}
