// Elements as text: preact's, written with htm. Whatever stands in ${} becomes text or an attribute, never HTML.
//
// Signs that cannot be seen, or turn around what follows, are written out: a name cannot pose as another.

import { h, render } from './vendor/preact.js';
import htm from './vendor/htm.js';

export { useEffect, useMemo, useRef, useState } from './vendor/hooks.js';
export { render };

const INVISIBLE = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u00ad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]/g;

/** Scripts in which a joiner changes the shapes of letters, so that it can be seen. */
const SHAPED = ['Arabic', 'Bengali', 'Devanagari', 'Gujarati', 'Gurmukhi', 'Kannada', 'Malayalam', 'Oriya', 'Sinhala', 'Syriac', 'Tamil', 'Telugu'];
/** Matches at a sign that is part of ordinary text: CR before LF, and a joiner in such a script or between emoji. */
const ORDINARY = new RegExp(
  [
    String.raw`\r\n`,
    String.raw`(?<=[${SHAPED.map((script) => String.raw`\p{Script=${script}}`).join('')}]\p{Mark}?)[\u200c\u200d]`,
    String.raw`(?<=\p{Extended_Pictographic}[\p{Emoji_Modifier}\ufe0f]?)\u200d\p{Extended_Pictographic}`,
  ].join('|'),
  'uy',
);

function spelt(sign, at, text) {
  ORDINARY.lastIndex = at;
  return ORDINARY.test(text) ? sign : `\\u{${sign.charCodeAt(0).toString(16)}}`;
}

const written = (child) => (typeof child === 'string' ? child.replace(INVISIBLE, spelt) : child);

export const html = htm.bind((type, props, ...children) => h(type, props, ...children.map(written)));
