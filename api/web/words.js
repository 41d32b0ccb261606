/* Numbers and times in words. Times are UTC, as in the servers' logs. */

let offset = 0;
let isSet = false;

/** The server's clock, in ms. */
export const now = () => Date.now() + offset;

/** @param {string} time of the server, when it said so; cut to seconds, and late by the way here */
export function setClock(time) {
  const found = parse(time) - Date.now();
  offset = isSet && Math.abs(found - offset) < 1500 ? Math.max(found, offset) : found;
  isSet = true;
}

/** A time of the API in ms; 0 for none. @param {string | null | undefined} text */
export const parse = (text) => (text ? Date.parse(text.replace(' ', 'T').replace(/Z?$/, 'Z')) || 0 : 0);

/** @param {number} number */
export const count = (number) => number.toLocaleString('en');

/** 1 server, 3 servers. @param {number} number @param {string} one @param {string} [more] */
export const many = (number, one, more) => `${count(number)} ${number === 1 ? one : more || `${one}s`}`;

/** a, b and c. @param {string[]} names */
export const list = (names) => (names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names[names.length - 1]}`);

/** @param {number} number */
const two = (number) => String(number).padStart(2, '0');

/** 02:16:40. @param {number} time @param {boolean} [withSeconds] */
export function clock(time, withSeconds = true) {
  const date = new Date(time);
  return `${two(date.getUTCHours())}:${two(date.getUTCMinutes())}${withSeconds ? `:${two(date.getUTCSeconds())}` : ''}`;
}

/** Today, Yesterday, Thu 12 Mar. @param {number} time */
export function day(time) {
  const days = Math.floor(now() / 864e5) - Math.floor(time / 864e5);
  if (days === 0) return 'Today';
  if (days === 1) return 'Yesterday';
  const date = new Date(time), isThisYear = date.getUTCFullYear() === new Date(now()).getUTCFullYear();
  return date.toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric', month: 'short', year: isThisYear ? undefined : 'numeric', timeZone: 'UTC' });
}

/** A length of time: 0.2 s, 48 s, 13 min, 4 h, 61 days. @param {number} seconds */
export function span(seconds) {
  if (seconds < 9.95) return `${Math.max(0, seconds).toFixed(1)} s`;
  if (seconds < 100) return `${Math.round(seconds)} s`;
  if (seconds < 3600) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${+(seconds / 3600).toFixed(1)} h`;
  return `${count(Math.round(seconds / 86400))} days`;
}

/** A lag, which servers report in whole seconds. @param {number} seconds */
export const behind = (seconds) => (Number.isInteger(seconds) && seconds < 10 ? `${seconds} s` : span(seconds));

/** @param {number} ms */
export const millis = (ms) => (ms < 1000 ? `${Math.round(ms)} ms` : ms < 60000 ? `${(ms / 1000).toFixed(1)} s` : span(ms / 1000));

/** @param {Key} key */
export const keyText = (key) => `${key.Hostname}:${key.Port}`;
