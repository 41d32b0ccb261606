/* The tree before or after a recovery, as an outline. */
import { html } from '../kit.js';
import { Mark } from '../marks.js';
import { keyText } from '../words.js';

const SHOWN = 40;

/** Roots first, each followed by what replicates from it; of a ring the first server is the root. @param {PlacedServer[]} servers */
function ordered(servers) {
  /** @type {{ server: PlacedServer, depth: number }[]} */
  const rows = [];
  const left = new Map(servers.map((one) => [keyText(one.InstanceKey), one]));
  /** @param {PlacedServer} server @param {number} depth */
  const add = (server, depth) => {
    const name = keyText(server.InstanceKey);
    if (!left.delete(name)) return;
    rows.push({ server, depth });
    for (const one of [...left.values()]) if (keyText(one.SourceKey) === name) add(one, depth + 1);
  };
  for (const one of servers) if (!one.SourceKey.Port || !left.has(keyText(one.SourceKey))) add(one, 0);
  for (const one of servers) add(one, 0);
  return rows;
}

/** @param {{ servers: PlacedServer[], successor: string, title: string }} props */
export function SmallTree({ servers, successor, title }) {
  const rows = ordered(servers);
  return html`<div class="small-tree"><h4>${title}</h4><ul>${rows.slice(0, SHOWN).map(({ server, depth }) => {
    const isLost = /failed|deposed|lost/.test(server.Note);
    return html`<li key=${keyText(server.InstanceKey)} class=${`${isLost ? 'failed' : ''}${server.Name === successor ? ' successor' : ''}${depth ? ' sub' : ''}`} style=${{ '--depth': String(depth) }}>
      <${Mark} name=${isLost ? 'down' : 'ok'} /><span title=${keyText(server.InstanceKey)}>${server.Name}</span><i>${server.Note}</i></li>`;
  })}${rows.length > SHOWN && html`<li><i>and ${rows.length - SHOWN} more</i></li>`}</ul></div>`;
}
