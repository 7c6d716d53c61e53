// A browser, and what every test of a page needs of it.

import assert from 'node:assert/strict';
import { accessSync, constants, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { delimiter, join } from 'node:path';

import { chromium } from 'playwright-core';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const NAMES = ['chromium', 'chromium-browser', 'google-chrome'];

/** Where Chromium is: `LOCKSTEP_CHROMIUM`, or in the PATH. */
function program() {
  if (process.env.LOCKSTEP_CHROMIUM) return process.env.LOCKSTEP_CHROMIUM;
  const folders = (process.env.PATH ?? '').split(delimiter);
  for (const path of NAMES.flatMap((name) => folders.map((folder) => join(folder, name)))) {
    try {
      accessSync(path, constants.X_OK);
      return path;
    } catch {
      // The next one.
    }
  }
  throw new Error('there is no Chromium: install the package chromium, or set LOCKSTEP_CHROMIUM to the program');
}

export const launch = () =>
  chromium.launch({
    executablePath: program(),
    args: ['--disable-gpu', '--disable-lcd-text', '--no-first-run', '--disable-background-networking', '--disable-component-update'],
  });

/** A page, and all that went wrong in it: errors, and what the content security policy refused. */
export async function open(browser, url, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, ...options });
  const wrong = [];
  page.on('pageerror', (error) => wrong.push(error.stack));
  // A refused call is an answer: the page shows it.
  page.on('console', (line) => {
    if (line.type() === 'error' && !line.text().startsWith('Failed to load resource')) wrong.push(line.text());
  });
  // The page then stays empty, and a timeout would not say why.
  page.on('requestfailed', (request) => {
    if (request.resourceType() === 'script') console.error(`${request.url()}: ${request.failure().errorText}`);
  });
  await page.addInitScript(countCalls);
  await page.goto(url);
  return { page, wrong };
}

/** Runs in the page. The network is never idle, because the stream of events stays open. */
function countCalls() {
  const { fetch } = globalThis;
  globalThis.unanswered = 0;
  globalThis.fetch = (...args) => {
    globalThis.unanswered += 1;
    return fetch(...args).finally(() => (globalThis.unanswered -= 1));
  };
}

/** Once the page has its status, and has drawn all answers without making another call. */
export async function loaded(page) {
  await page.locator('.chip').waitFor();
  await page.evaluate(async () => {
    for (let calm = 0; calm < 5; calm = globalThis.unanswered > 0 ? 0 : calm + 1) await new Promise(requestAnimationFrame);
  });
}

export async function signIn(page, token) {
  await page.getByLabel('Token').fill(token);
  await page.getByRole('button', { name: 'Sign in' }).click();
}

/** Fails with all that axe finds. */
export async function isAccessible(page, where) {
  // Not as a script element: the content security policy refuses those.
  await page.evaluate(AXE);
  const { violations } = await page.evaluate(() => globalThis.axe.run(document));
  const found = violations.flatMap((one) => one.nodes.map((node) => `${one.id}: ${node.html}\n${node.failureSummary}`));
  assert.deepEqual(found, [], where);
}
