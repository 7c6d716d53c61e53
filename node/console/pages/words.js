// Numbers, times and names as people read them.

const GROUPED = new Intl.NumberFormat('en');
const SIZES = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

/** 12345 → 12,345. Numbers of 64 bits come as text. */
export const count = (value) => GROUPED.format(typeof value === 'string' ? BigInt(value) : value);

/** `3 shards`, `1 shard`. */
export const several = (number, what, many = `${what}s`) => `${count(number)} ${number === 1 ? what : many}`;

/** `a`, `a and b`, `a, b and c`; of more than four, the first three and how many others. */
export function list(names) {
  const all = names.length > 4 ? [...names.slice(0, 3), `${names.length - 3} others`] : names;
  return all.length < 2 ? all.join('') : `${all.slice(0, -1).join(', ')} and ${all.at(-1)}`;
}

/** A span in its two largest units at most: `41 s`, `3 min`, `2 h 5 min`, `4 d`. */
export function span(milliseconds) {
  const seconds = Math.max(0, Math.floor(Number(milliseconds) / 1000));
  if (seconds < 1) return '< 1 s';
  if (seconds < 60) return `${seconds} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  if (hours < 24) return minutes % 60 ? `${hours} h ${minutes % 60} min` : `${hours} h`;
  return `${count(Math.floor(hours / 24))} d${hours % 24 && hours < 240 ? ` ${hours % 24} h` : ''}`;
}

export function bytes(value) {
  let size = Number(value);
  let unit = 0;
  while (size >= 1024 && unit < SIZES.length - 1) {
    size /= 1024;
    unit += 1;
  }
  return `${unit && size < 10 ? size.toFixed(1) : GROUPED.format(Math.round(size))} ${SIZES[unit]}`;
}

/** Part of a whole in percent; a dash if there is no whole. */
export const share = (part, whole) => (whole > 0 ? `${((100 * part) / whole).toFixed(1)} %` : '–');

/** `14:02:05` by this machine's clock. */
export const clock = (at) => new Date(Number(at)).toLocaleTimeString('en-GB');

/** `2026-12-23 14:02:05` by this machine's clock. */
export const date = (at) => new Date(Number(at)).toLocaleString('sv-SE');

/** What there is of a text that is too long to show. */
export const beginning = (words, most) => (words.length > most ? `${words.slice(0, most)} …` : words);

/** A session's id as `lockstepctl` writes it. */
export const session = (id) => BigInt(id).toString(16).padStart(16, '0');

/** The number of a session, of what `session` wrote. */
export const sessionNumber = (text) => BigInt(`0x${text}`).toString();

/** Protobuf's bytes as text; what is no text, in hexadecimal. */
export function text(base64) {
  const raw = Uint8Array.from(atob(base64 ?? ''), (sign) => sign.charCodeAt(0));
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(raw);
  } catch {
    return `0x${Array.from(raw, (byte) => byte.toString(16).padStart(2, '0')).join('')}`;
  }
}

/** Text as protobuf's bytes. */
export const toBytes = (words) => btoa(Array.from(new TextEncoder().encode(words), (byte) => String.fromCharCode(byte)).join(''));

/** `LOCK_MODE_EXCLUSIVE` → `exclusive`. */
export const constant = (name, prefix) => (name ?? '').replace(prefix, '').toLowerCase().replaceAll('_', ' ');
