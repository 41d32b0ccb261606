/* Texts and addresses that several actions need. */
import { get } from '../store.js';

/** A server in a route: host/port. @param {Key} key */
export const at = ({ Hostname, Port }) => `${encodeURIComponent(Hostname)}/${Port}`;

/** On a terminal. @param {Key} key */
export const named = ({ Hostname, Port }) => (Port === 3306 ? Hostname : `${Hostname}:${Port}`);

/** A word of a shell's command line. @param {string} text */
export const quoted = (text) => (/^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replace(/'/g, "'\\''")}'`);

/** Without references to the rules of the manual. @param {string} text */
export const plain = (text) => text.replace(/ \(rules? [\d, and]+\)/g, '');

/** A clause of the server as a sentence; names keep their letters. @param {string} text */
export const sentence = (text) => {
  const [word = ''] = text.split(' ');
  return `${/[\d_/-]/.test(word) ? word : word.charAt(0).toUpperCase() + word.slice(1)}${text.slice(word.length)}${/[.!?:…]$/.test(text) ? '' : '.'}`;
};

/** @param {PlanValues} values */
export const query = (values) => {
  const given = Object.entries(values).filter(([, value]) => value);
  return given.length ? `?${new URLSearchParams(given)}`.replace(/\+/g, '%20') : '';
};

const OWNER = 'orchestray-owner';

/** Who does it: the user; where nobody logs in, the name that was given last time. */
export function owner() {
  const user = get().session?.User;
  if (user) return user;
  try { return localStorage.getItem(OWNER) || ''; } catch { return ''; }
}

/** @param {string} name */
export function rememberOwner(name) {
  if (get().session?.User || !name) return;
  try { localStorage.setItem(OWNER, name); } catch { /* private windows may have none */ }
}

/** A field for the name, where nobody logs in. @returns {PlanField[]} */
export const ownerField = () => (get().session?.User ? [] : [{ name: 'owner', label: 'Owner', kind: 'text', hint: 'Your name' }]);

/** @type {PlanField} */
export const reasonField = { name: 'reason', label: 'Reason', kind: 'text', hint: 'Ticket or reason' };

/** @type {PlanField} */
export const hoursField = { name: 'duration', label: 'For', kind: 'choice', options: [['30m', '30 min'], ['2h', '2 h'], ['8h', '8 h'], ['3d', '3 days'], ['7d', '7 days']] };
