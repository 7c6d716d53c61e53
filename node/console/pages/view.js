// Elements as text: preact's, written with htm. Whatever stands in ${} becomes text or an attribute, never HTML.
//
// Signs that cannot be seen, or turn around what follows, are written out: a name cannot pose as another.

import { h, render } from './vendor/preact.js';
import htm from './vendor/htm.js';

export { useEffect, useMemo, useRef, useState } from './vendor/hooks.js';
export { render };

const INVISIBLE = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u00ad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]/g;

const written = (child) =>
  typeof child === 'string' ? child.replace(INVISIBLE, (sign) => `\\u{${sign.charCodeAt(0).toString(16)}}`) : child;

export const html = htm.bind((type, props, ...children) => h(type, props, ...children.map(written)));
