/* The cluster record: the recorded master, the state of each member, and what differs from it. */
import { html, useEffect, useState } from '../../kit.js';
import { Named, useReading } from '../../parts.js';
import { hintOf } from '../../store.js';
import { many } from '../../words.js';
import { Group } from './parts.js';

const SHOWN = 8;
const REFRESH_MS = 3000; // the record follows the polls, so no event announces its changes
/** @type {Record<string, string>} */
const WRITES = { writable: 'last seen writable', 'read-only': 'last seen read-only', never: 'never seen writable' };

/** @param {{ cluster: ClusterState }} props */
export function Record({ cluster }) {
  const [round, setRound] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => { if (!document.hidden) setRound((n) => n + 1); }, REFRESH_MS);
    return () => clearInterval(timer);
  }, []);
  const record = /** @type {RecordedCluster | null} */ (useReading(`v2/clusters/${encodeURIComponent(hintOf(cluster))}/record`, { fresh: round }).value);
  if (!record?.MasterKey.Port) return null;
  const members = [...record.Members].sort((a, b) => Number(a.Summary === 'following') - Number(b.Summary === 'following'));
  const differences = record.Differences.slice(0, SHOWN).map(({ Message }) => html`<div key=${Message}><${Named} text=${Message} /></div>`);
  /** @type {import('./parts.js').Fact[]} */
  const rows = [
    ['Master', html`<${Named} text=${`${record.MasterName}, ${WRITES[record.Writes]}`} />`],
    ...members.slice(0, SHOWN).map((one) => /** @type {import('./parts.js').Fact} */ ([one.Name, one.Summary, one.State === 'following' ? '' : 'warn'])),
    members.length > SHOWN && ['Not shown', many(members.length - SHOWN, 'more member')],
    differences.length ? ['Differences', differences, 'warn'] : ['Differences', 'None'],
  ];
  return html`<${Group} title="Record" plans=${null} rows=${rows} />`;
}
