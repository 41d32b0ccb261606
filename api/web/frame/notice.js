/* What everybody must know before they read on: no contact, recoveries are off, this node does not see all. */
import { html } from '../kit.js';
import { Mark } from '../marks.js';
import { Live, Named } from '../parts.js';
import { connect, useStore } from '../store.js';
import { clock, parse, span } from '../words.js';
import { useStandingAct } from './standing.js';

export function Notice() {
  const lost = useStore((state) => state.lost);
  const standing = useStore((state) => state.standing);
  const message = useStore((state) => state.session?.Message);
  const isOutdated = useStore((state) => state.isOutdated);
  const act = useStandingAct();
  let shown = null;
  if (lost) {
    shown = html`<${Mark} name="warn" /><span><b>No contact with orchestray for <${Live} always read=${() => span((Date.now() - lost) / 1000)} />. </b>
      ${standing ? `What you see is from ${clock(parse(standing.Time))} and may be wrong. ` : ''}Trying again every second.</span><button class="button" onClick=${connect}>Try now</button>`;
  } else if (standing && !standing.RecoveriesEnabled) {
    shown = html`<${Mark} name="none" /><span><b>Automatic recovery is off. </b><${Named} text=${standing.RecoveriesOff || 'A dead master will not be replaced.'} /></span>
      ${act && html`<button class="button" onClick=${act.run} disabled=${Boolean(act.why)} title=${act.why || null}>Switch on…</button>`}`;
  } else if (standing && !standing.ActingNode) {
    shown = html`<${Mark} name="none" /><span><b>No leader. </b>No failover can run until one is elected.</span>`;
  } else if (standing && (standing.Error || !standing.IsHealthy)) {
    shown = html`<${Mark} name="warn" /><span><b>${standing.Node} is not healthy. </b><${Named} text=${standing.Error || 'What it shows may be old.'} /></span>`;
  } else if (standing?.Faults.length) {
    shown = html`<${Mark} name="down" /><span><b>${standing.Node} has a fault: </b><${Named} text=${standing.Faults.join('; ')} /></span>`;
  } else if (standing?.Warnings.length) {
    shown = html`<${Mark} name="warn" /><span><${Named} text=${standing.Warnings.join(' ')} /></span>`;
  }
  if (!shown && isOutdated) shown = html`<span>orchestray was updated. This page is from the previous version.</span><button class="button" onClick=${() => location.reload()}>Reload</button>`;
  if (!shown && message) shown = html`<span>${message}</span>`; // WebMessage of the configuration
  return html`<div class=${`notice${shown ? ' shown' : ''}`} role="status">${shown}</div>`;
}
