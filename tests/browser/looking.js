// What a person looks at: what is wrong, figures, long lists, the mesh; in the dark, and on a phone.
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { inspect, openPage, signIn } from './browser.js';
import { ask, lab } from './lab.js';

const maps = '/api/v1/namespaces/long/configmaps';
const nameMap = (i) => `map-${String(i).padStart(5, '0')}`;

/** Fills the namespace long up to so many ConfigMaps, opens their list, and returns what that costs. */
async function measureList(page, { from, to }) {
  await Promise.all(
    Array.from({ length: to - from }, (_, i) =>
      ask('POST', maps, { metadata: { name: nameMap(from + i), labels: { i: `${from + i}` } } }),
    ),
  );
  await page.goto('#/kinds');
  const responses = [];
  const note = (response) => response.url().includes(maps) && responses.push(response);
  page.on('response', note);
  await page.goto('#/r/configmaps?ns=long');
  await page.getByText(`1–100 of ${(to + 1).toLocaleString('en')}`).waitFor();
  page.off('response', note);
  return {
    elements: await page.locator('main *').count(),
    requests: responses.length,
    bytes: (await responses[0].body()).length,
  };
}

export function testLooking(person) {
  it('says first what is wrong, in both themes', async () => {
    const { page } = person;
    await page.goto('#/');
    await page.getByRole('listitem').filter({ hasText: '17 pods cannot be scheduled' }).getByText('Insufficient cpu').waitFor();
    await page.getByText('Container ledger exited with code 3').waitFor();
    await inspect(page, 'overview');
    await page.getByRole('button', { name: 'Use the dark theme' }).click();
    await inspect(page, 'overview-dark');
    await page.getByRole('link', { name: 'Events', exact: true }).click();
    await page.getByText('FailedScheduling').first().waitFor();
    await inspect(page, 'events-dark');
    await page.getByRole('button', { name: 'Use the light theme' }).click();
  });

  it('draws figures beside objects, and the present ones where there is no monitoring', async (t) => {
    const { page } = person;
    await page.goto('#/workloads');
    await page.getByRole('row', { name: /catalog.*MiB/ }).waitFor();
    await inspect(page, 'workloads');
    await page.getByRole('link', { name: 'catalog' }).click();
    await page.getByRole('img', { name: /^Memory: at most .* MiB/ }).waitFor();
    await inspect(page, 'figures');
    await page.route(/query_range/, (route) => route.fulfill({ status: 404 }));
    t.after(() => page.unrouteAll());
    await page.reload();
    await page.getByRole('heading', { name: 'Usage (current)' }).waitFor();
    await page
      .getByRole('row', { name: /catalog-.*MiB/ })
      .first()
      .waitFor();
  });

  it('shows a list of thousands at the cost of one of hundreds', async (t) => {
    const { page } = person;
    await ask('POST', '/api/v1/namespaces', { metadata: { name: 'long' } });
    const size = Number(process.env.LONG ?? 3000);
    const short = await measureList(page, { from: 0, to: 200 });
    const long = await measureList(page, { from: 200, to: size });
    t.diagnostic(`200 objects: ${JSON.stringify(short)}; ${size}: ${JSON.stringify(long)}`);
    assert.equal(long.elements, short.elements);
    assert.ok(long.requests <= short.requests && long.bytes < short.bytes * 1.05);
    await page.getByRole('button', { name: 'Next' }).click();
    await page.getByRole('link', { name: nameMap(150) }).waitFor();
    await ask('DELETE', `${maps}/${nameMap(150)}`);
    await page.getByRole('link', { name: nameMap(150) }).waitFor({ state: 'detached' }); // later pages live, too
    await page.getByLabel('Filter by any column').fill(nameMap(size - 1));
    await page.getByRole('link', { name: nameMap(size - 1) }).waitFor();
    await page.getByLabel('Namespace').selectOption('');
  });

  it('is usable on a phone', async () => {
    const page = await openPage({ viewport: { width: 390, height: 780 }, isMobile: true, hasTouch: true, colorScheme: 'dark' });
    await signIn(page, person.token);
    await page.getByText('17 pods cannot be scheduled').waitFor();
    await inspect(page, 'phone');
    for (const name of ['Cluster status', 'Workloads']) {
      await page.getByRole('button', { name: 'Menu' }).tap();
      await page.getByRole('navigation').getByRole('link', { name }).tap();
      await page.getByRole('table').first().waitFor();
      await inspect(page, `phone-${name.split(' ')[0].toLowerCase()}`);
    }
    await page.getByRole('link', { name: 'catalog' }).tap();
    await page.getByRole('button', { name: 'Scale' }).tap();
    await inspect(page, 'phone-scale');
    await page.context().close();
  });
}

export function testMesh(person) {
  it('shows the mesh, what a failure would cost, who is cut off, and goes on without a quorum', async (t) => {
    const { page } = person;
    const { nodeName } = (await ask('GET', '/api/v1/namespaces/shop/pods/hostile')).spec;
    await page.goto('#/mesh');
    await page.getByRole('heading', { name: 'any one peer may be lost' }).waitFor();
    await page.getByLabel('Peer', { exact: true }).selectOption(nodeName);
    await page.getByText('1 pod would not be recreated').waitFor();
    await inspect(page, 'mesh-well');
    t.after(() => lab('heal'));
    await lab('cut', 'p3');
    await page
      .getByRole('group', { name: 'Connectivity' })
      .getByRole('row', { name: 'p2 p1 p3' })
      .getByRole('cell', { name: 'p3', exact: true })
      .waitFor();
    await page.getByLabel('Peer', { exact: true }).selectOption('p2');
    await page.getByText('The cluster would lose quorum').waitFor();
    await inspect(page, 'mesh');
    await lab('heal');
    await lab('cut', 'p1');
    await page.getByRole('heading', { name: /^nothing can be written/ }).waitFor();
    await page.goto('#/r/deployments.apps/shop/catalog');
    await page.reload();
    await page.getByText('This peer cannot reach a quorum').waitFor();
    await page
      .getByRole('link', { name: /^catalog-/ })
      .first()
      .waitFor();
  });
}
