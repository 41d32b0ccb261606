/* Parts of the panels beside the tree. */
import { html, useEffect, useState } from '../../kit.js';
import { Named } from '../../parts.js';
import { plans } from '../../plans.js';
import { useWhyNot } from '../../store.js';

/** @typedef {{ id: string, text: string, group: string, why: string, isDanger?: boolean }} Action */
/** @typedef {any} Plans the dialogs; null until they are loaded */

/** @returns {Plans} */
export function usePlans() {
  const [found, setFound] = useState(/** @type {Plans} */ (null));
  useEffect(() => { plans().then(setFound, (error) => console.error(error)); }, []);
  useWhyNot(); // what may be done depends on it
  return found;
}

/** Buttons; one that may not be used says why. @param {{ plans: Plans, actions: Action[] }} props */
export const Acts = ({ plans: { ask } = { ask: () => {} }, actions }) => html`${actions.map((one) => html`
  <button key=${one.id} class="button small" data-act=${one.id} disabled=${Boolean(one.why)} title=${one.why || null} onClick=${() => ask(one)}>${one.text}</button>`)}`;

/** @typedef {[name: string, value: any, tone?: string] | null | false | '' | 0} Fact */

/** Facts below a title, with what can be done about them beside it. @param {{ title: string, plans: Plans, actions?: Action[], rows: Fact[] }} props */
export const Group = ({ title, plans: dialogs, actions = [], rows }) => html`<section class="group"><h3>${title}<span class="beside"><${Acts} plans=${dialogs || undefined} actions=${actions.slice(0, 1)} /></span></h3>
  <dl>${rows.filter(Boolean).map((row) => { const [name, value, tone] = /** @type {[string, any, string?]} */ (row); return html`<div key=${name} class=${tone ? `tone-${tone}` : ''}><dt>${name}</dt><dd>${value}</dd></div>`; })}</dl>
  ${actions.length > 1 && html`<div class="actions"><${Acts} plans=${dialogs || undefined} actions=${actions.slice(1)} /></div>`}</section>`;

/** A clause as a sentence. A server's name keeps its case. @param {string} text */
export const sentence = (text) => `${text.replace(/^[a-z](?=[a-z]*[ ,])/, (letter) => letter.toUpperCase())}.`;

/** @param {{ finding: FindingState }} props */
export const Remedy = ({ finding }) => html`<p class="remedy"><${Named} text=${sentence(finding.Remedy)} /></p>`;
