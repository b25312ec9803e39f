// Who gets in, what they see, and that no other page acts for them.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { it } from 'node:test';
import { inspect, openPage, signIn } from './browser.js';
import { admin, ask, fromRoot, skein } from './lab.js';

/** Makes a link to the hostile pod and opens it; it returns what the pod's page says of its attack on the dashboard. */
async function visitHostilePod(page) {
  const server = new URL(page.url()).origin;
  await page.goto(`${server}/ui/#/r/pods/shop/hostile`);
  await page.getByRole('button', { name: 'Create link' }).click();
  const url = await page.getByRole('link', { name: 'Open port 8080' }).evaluate((a) => a.href);
  const tab = await page.context().newPage();
  await tab.goto(`${url}?server=${server}`);
  const said = await tab.getByText('signed in').textContent();
  assert.equal((await ask('GET', '/api/v1/namespaces/shop/configmaps/stolen')).code, 404);
  return said;
}

export function testAccess(person) {
  it('paints at once, refuses a wrong token, keeps a good one from scripts, and signs out all tabs', async (t) => {
    const page = await openPage();
    await page.goto('');
    await page.getByLabel('Token').fill('wrong');
    const { paint, bytes } = await page.evaluate(() => ({
      paint: performance.getEntriesByName('first-contentful-paint')[0]?.startTime,
      bytes: performance.getEntriesByType('resource').reduce((sum, r) => sum + r.encodedBodySize, 0),
    }));
    t.diagnostic(`first contentful paint after ${Math.round(paint)} ms, with ${bytes >> 10} KiB`);
    await page.keyboard.press('Enter');
    await page.getByText('does not accept this credential').waitFor();
    await inspect(page, 'login');
    const urls = [];
    page.on('request', (request) => urls.push(request.url()));
    await signIn(page, person.token);
    await page.reload();
    await page.getByRole('heading', { name: 'Overview' }).waitFor();
    const readable = await page.evaluate(() => JSON.stringify([{ ...localStorage }, { ...sessionStorage }, document.cookie]));
    assert.ok(![readable, ...urls].some((text) => text.includes(person.token.slice(-30))));
    const second = await page.context().newPage();
    await second.goto('#/kinds');
    await second.getByRole('button', { name: 'Sign out' }).click();
    await page.getByLabel('Token').waitFor();
    assert.deepEqual(await page.context().cookies(), []);
    await page.context().close();
  });

  it('shows a viewer of one namespace that, and offers nothing that would be refused', async () => {
    const page = await openPage();
    const refused = [];
    page.on('response', (r) => r.status() === 403 && !/prometheus|metrics|namespaces\?/.test(r.url()) && refused.push(r.url()));
    await signIn(page, await skein('create', 'token', 'ann', '-n', 'shop'));
    await page.getByText('17 pods cannot be scheduled').waitFor();
    assert.deepEqual(await page.getByLabel('Namespace').locator('option').allTextContents(), ['shop']);
    assert.equal(await page.getByRole('link', { name: /^(Cluster status|Secrets|Nodes|Create)$/ }).count(), 0);
    await page.getByRole('link', { name: 'Workloads', exact: true }).click();
    await page.getByRole('link', { name: 'catalog' }).click();
    await page
      .getByRole('link', { name: /^catalog-/ })
      .first()
      .click();
    await page.getByRole('heading', { name: 'Containers' }).waitFor();
    assert.deepEqual(await page.locator('.tabs a').allTextContents(), ['Summary', 'Logs', 'YAML']);
    assert.equal(await page.getByRole('button', { name: /Delete|Create link/ }).count(), 0);
    assert.deepEqual(refused, []);
    await page.context().close();
  });

  it('takes a client certificate, which the page of a pod cannot use', async () => {
    const page = await openPage({ clientCertificates: [{ origin: admin.origin, cert: admin.cert, key: admin.key }] });
    await page.goto('');
    await page.getByRole('heading', { name: 'Overview' }).waitFor();
    assert.equal(await visitHostilePod(page), 'origin null, signed in: false');
    await page.goto(`${admin.origin}/api/v1/namespaces/shop/pods/hostile:8080/proxy/?server=${admin.origin}`, {
      waitUntil: 'networkidle',
    });
    assert.equal(await page.locator('p').textContent(), 'no script ran');
    await page.context().close();
  });

  it('is opened by skein ui, signed in; a second browser needs the code', async (t) => {
    const ui = spawn(fromRoot('bin/skein'), ['ui'], { env: { ...process.env, BROWSER: 'true', SUDO_UID: '' } });
    t.after(() => ui.kill());
    let said = '';
    ui.stderr.on('data', (text) => (said += text));
    const url = String(await once(ui.stdout, 'data')).trim();
    const [first, second] = [await openPage(), await openPage()];
    await first.goto(`${url}#/r/pods/shop/hostile?tab=terminal`);
    await first.getByRole('button', { name: 'Start a shell' }).click();
    await first.locator('.xterm-rows', { hasText: '#' }).waitFor();
    assert.match(await visitHostilePod(first), /^origin http:\/\/\w{26}\.localhost:\d+, signed in: false$/);
    await second.goto(url);
    await second.getByLabel('Code').fill(said.match(/asks for one: (\w+)/)[1]);
    await second.keyboard.press('Enter');
    await second.getByText('17 pods cannot be scheduled').waitFor();
    await Promise.all([first.context().close(), second.context().close()]);
  });
}
