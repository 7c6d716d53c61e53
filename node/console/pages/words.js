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

/** A note for totals that are too old to pass as current. */
export const staleness = (ageMs) => ageMs > 5_000 && `totals as of ${span(ageMs)} ago`;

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
export const share = (part, whole) => (whole > 0 ? `${((100 * part) / whole).toFixed(1)}%` : '–');

/** `14:02:05` by this machine's clock. */
export const clock = (at) => new Date(Number(at)).toLocaleTimeString('en-GB');

/** `2026-12-23 14:02:05` by this machine's clock. */
export const date = (at) => new Date(Number(at)).toLocaleString('sv-SE');

/** `2026-12-23 14:02:05 Europe/Berlin`. In UTC without a zone, or if the browser's list of zones lacks it. */
export function dateIn(at, timeZone = 'UTC') {
  try {
    return `${new Date(Number(at)).toLocaleString('sv-SE', { timeZone })} ${timeZone}`;
  } catch {
    return dateIn(at);
  }
}

/** What there is of a text that is too long to show. */
export const beginning = (words, most) => (words.length > most ? `${words.slice(0, most)} …` : words);

/** A session's id as `lockstepctl` writes it. */
export const session = (id) => BigInt(id).toString(16).padStart(16, '0');

/** The number of a session, of what `session` wrote. */
export function sessionNumber(text) {
  if (!/^[0-9a-f]{1,16}$/i.test(text)) throw new Error('This is not the id of a session, which has 16 hex digits');
  return BigInt(`0x${text}`).toString();
}

/** Protobuf's JSON has bytes in base64. */
export function fromBase64(base64) {
  const binary = atob(base64 ?? '');
  const raw = new Uint8Array(binary.length);
  for (let at = 0; at < raw.length; at += 1) raw[at] = binary.charCodeAt(at);
  return raw;
}

export const toBase64 = (raw) => btoa(Array.from(raw, (byte) => String.fromCharCode(byte)).join(''));

export const hex = (raw, between = '') => Array.from(raw, (byte) => byte.toString(16).padStart(2, '0')).join(between);

export function fromHex(words) {
  const digits = words.replace(/\s/g, '');
  if (/[^0-9a-f]/i.test(digits) || digits.length % 2) throw new Error('Write two hex digits for each byte');
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Bytes as text; nothing unless they are UTF-8 without control characters. If `isCut`, they may end inside a character. */
export function asText(raw, isCut = false) {
  if (raw.some((byte) => byte < 32 && ![9, 10, 13].includes(byte))) return undefined;
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(raw, { stream: isCut });
  } catch {
    return undefined;
  }
}

/** Protobuf's bytes as text, or else in hex. */
export const text = (base64) => asText(fromBase64(base64)) ?? `0x${hex(fromBase64(base64))}`;

/** Text as protobuf's bytes. */
export const toBytes = (words) => toBase64(new TextEncoder().encode(words));

const UNITS = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1 };

/** Milliseconds exactly, as `lockstepctl` takes them: `90s`, `2h`. */
export function duration(milliseconds) {
  if (Number(milliseconds) === 0) return '0s';
  const [unit, size] = Object.entries(UNITS).find(([, one]) => milliseconds % one === 0);
  return `${milliseconds / size}${unit}`;
}

/** The milliseconds in what `duration` writes, or in days; 0 for an empty text. */
export function parseDuration(words, label) {
  if (words.trim() === '') return '0';
  const [, number, unit] = /^\s*(\d{1,12})\s*(ms|s|m|h|d)\s*$/.exec(words) ?? [];
  if (!unit) throw new Error(`${label} must be a whole number with a unit, such as 500ms, 30s, 5m, 2h or 7d`);
  return String(BigInt(number) * BigInt(UNITS[unit] ?? 24 * UNITS.h));
}

const SIZE_UNITS = ['', 'Ki', 'Mi', 'Gi', 'Ti'];
const sizeOfUnit = (unit) => 1024n ** BigInt(SIZE_UNITS.indexOf(unit));

/** Bytes exactly, as `lockstepctl` takes them: `1500`, `64Mi`. */
export function size(value) {
  const all = BigInt(value);
  const unit = all > 0 ? SIZE_UNITS.findLast((one) => all % sizeOfUnit(one) === 0n) : '';
  return `${all / sizeOfUnit(unit)}${unit}`;
}

/** The bytes in what `size` writes, also with a `B`; 0 for an empty text. */
export function parseSize(words, label) {
  if (words.trim() === '') return '0';
  const [, number, unit = ''] = /^\s*(\d+)\s*([KMGT]i)?B?\s*$/.exec(words) ?? [];
  if (!number) throw new Error(`${label} must be a whole number of bytes, or have a unit, such as 64Ki, 256Mi or 2Gi`);
  return String(BigInt(number) * sizeOfUnit(unit));
}

/** `LOCK_MODE_EXCLUSIVE` → `exclusive`. */
export const constant = (name, prefix) => (name ?? '').replace(prefix, '').toLowerCase().replaceAll('_', ' ');
