// Chromium, and what is checked of every page. With FROM_DISK=1 assets come from dashboard/assets and not from the program.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import axe from 'axe-core';
import { chromium } from 'playwright-core';
import { admin, fromRoot } from './lab.js';

let browser;

/** What the dashboard's pages have thrown, violated of their policy, or asked of other hosts. */
export const faults = [];

/** Returns a page in a new profile; options are those of Playwright's contexts. */
export async function openPage(options) {
  browser ??= await chromium.launch({ executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium', args: ['--disable-gpu'] });
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    viewport: { width: 1280, height: 800 },
    baseURL: `${admin.origin}/ui/`,
    ...options,
  });
  context.setDefaultTimeout(Number(process.env.PATIENCE ?? 60_000));
  if (process.env.FROM_DISK) await context.route('**/ui/assets/*', serveFromDisk);
  const page = await context.newPage();
  const isOurs = () => /\/ui\/(#|$)/.test(page.url());
  page.on('pageerror', (error) => isOurs() && faults.push(error.stack));
  page.on(
    'console',
    (message) => isOurs() && /Content.Security.Policy|Trusted/.test(message.text()) && faults.push(message.text()),
  );
  page.on(
    'request',
    (request) => /^(https?|wss?):\/\/(?!127\.0\.0\.1:)/.test(request.url()) && isOurs() && faults.push(request.url()),
  );
  return page;
}

function serveFromDisk(route) {
  const name = route.request().url().split('/').at(-1);
  const contentType = { js: 'text/javascript', css: 'text/css', svg: 'image/svg+xml' }[name.split('.').at(-1)];
  return route.fulfill({ contentType, body: gunzipSync(readFileSync(fromRoot(`dashboard/assets/${name}.gz`))) });
}

/** Ends Chromium. */
export const closeBrowser = () => browser?.close();

/** Signs in with a token, as a person does. */
export async function signIn(page, token) {
  await page.goto('');
  await page.getByLabel('Token').fill(token);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
  await page.getByRole('heading', { name: 'Overview' }).waitFor();
}

/** Fails if axe finds a serious fault or the page is wider than the screen. With SCREENSHOTS=DIR it keeps a picture. */
export async function inspect(page, name) {
  await page.locator('.loading').first().waitFor({ state: 'detached' });
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => axe.run({ resultTypes: ['violations'], preload: false }));
  const serious = violations.filter((v) => v.impact === 'serious' || v.impact === 'critical');
  faults.push(...serious.map((v) => `${name}: ${v.id}: ${v.nodes[0].html.slice(0, 200)} ${v.nodes[0].failureSummary}`));
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is wider than the screen`);
}

/** Presses a button that asks first, fills the fields of its dialog by their labels, and confirms. */
export async function act(page, name, fields = {}) {
  await page.getByRole('button', { name }).first().click();
  const dialog = page.getByRole('dialog');
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  await dialog.getByRole('button', { name }).click();
  await dialog.waitFor({ state: 'detached' });
}

/** Selects text in the editor by its own search, and types over it. */
export async function replaceInEditor(page, text, replacement) {
  await page.getByRole('textbox', { name: 'YAML' }).click();
  await page.keyboard.press('Control+Home');
  await page.keyboard.press('Control+f');
  await page.keyboard.type(text);
  await page.keyboard.press('Enter');
  await page.keyboard.press('Escape');
  await page.keyboard.insertText(replacement);
}
