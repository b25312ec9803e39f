// The dashboard with PODS=50000 pods that no scheduler takes, on a lab of one peer: `make browser-large`.
// It prints what each task takes, and fails by what a task asks for: that does not depend on the machine.
import assert from 'node:assert/strict';
import { after, afterEach, before, describe, it } from 'node:test';
import { closeBrowser, faults, openPage, signIn } from './browser.js';
import { ask, readDaemonCPU, skein, startLab, stopLab } from './lab.js';

const size = Number(process.env.PODS ?? 50_000);
const total = size.toLocaleString('en');
const pods = '/api/v1/namespaces/default/pods';
const namePod = (i) => `web-${String(i).padStart(6, '0')}`;

async function createPods() {
  const { items, metadata } = await ask('GET', `${pods}?limit=1`);
  let next = items.length + (metadata.remainingItemCount ?? 0); // a lab that is used again has them
  const containers = [{ name: 'web', image: 'example.com/web:1', resources: { requests: { cpu: '100m', memory: '64Mi' } } }];
  const create = async () => {
    while (next < size) {
      const pod = { metadata: { name: namePod(next++), labels: { app: 'web' } }, spec: { schedulerName: 'nobody', containers } };
      const made = await ask('POST', pods, pod);
      assert.equal(made.kind, 'Pod', made.message);
    }
  };
  await Promise.all(Array.from({ length: 16 }, create));
}

describe(`dashboard with ${total} pods`, () => {
  let page, devtools;
  const readPageCPU = async () =>
    1000 * (await devtools.send('Performance.getMetrics')).metrics.find((m) => m.name === 'TaskDuration').value;

  /** Goes to a page that asks for no pods. */
  async function leavePods() {
    await page.goto('#/kinds');
    await page.getByText('All resource types that you can list').waitFor();
  }

  /** Does a task, prints its cost, and returns how many rows of pods it has asked for. */
  async function measureTask(t, name, task) {
    let rows = 0;
    const note = (request) => {
      const url = new URL(request.url());
      if (url.pathname.endsWith('/pods')) rows += Number(url.searchParams.get('limit'));
    };
    const readClocks = async () => [performance.now(), await readDaemonCPU(), await readPageCPU()];
    const before = await readClocks();
    page.on('request', note);
    await task();
    page.off('request', note);
    const [wall, peer, tab] = (await readClocks()).map((now, i) => Math.round(now - before[i]));
    t.diagnostic(`${name}: ${wall} ms; CPU of the peer ${peer} ms, of the page ${tab} ms; ${rows} rows`);
    return rows;
  }

  before(async () => {
    await startLab(1);
    await ask('POST', '/api/v1/namespaces/kube-system/serviceaccounts', { metadata: { name: 'admin' } });
    await ask('POST', '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings', {
      metadata: { name: 'dashboard-admin' },
      roleRef: { kind: 'ClusterRole', name: 'cluster-admin' },
      subjects: [{ kind: 'ServiceAccount', name: 'admin', namespace: 'kube-system' }],
    });
    const token = await skein('create', 'token', 'admin', '-n', 'kube-system');
    await createPods();
    page = await openPage();
    devtools = await page.context().newCDPSession(page);
    await devtools.send('Performance.enable', { timeDomain: 'threadTicks' });
    await signIn(page, token);
    await leavePods();
  });
  afterEach(() => assert.deepEqual(faults.splice(0), []));
  after(async () => {
    await closeBrowser();
    await stopLab();
  });

  it('shows, scrolls and turns a page at the cost of that page', async (t) => {
    const first = await measureTask(t, 'first rows', async () => {
      await page.goto('#/r/pods');
      await page.getByText(`1–100 of ${total}`).waitFor();
    });
    await measureTask(t, 'scrolling for 60 frames', () =>
      page.evaluate(async () => {
        for (let frame = 0; frame < 60; frame++) (scrollBy(0, 60), await new Promise(requestAnimationFrame));
      }),
    );
    assert.ok(await page.evaluate(() => scrollY > 1000));
    const second = await measureTask(t, 'next page', async () => {
      await page.getByText('Next', { exact: true }).click();
      await page.getByText(`101–200 of ${total}`).waitFor();
    });
    assert.ok(first <= 200 && second <= 200);
  });

  it('filters all rows, and reads them once for several filters', async (t) => {
    const filter = async (i) => {
      await page.getByLabel('Filter by any column').fill(namePod(i));
      await page.getByText(namePod(i)).waitFor();
    };
    await measureTask(t, 'filter for the last row', () => filter(size - 1));
    assert.ok((await measureTask(t, 'another filter', () => filter(size - 2))) <= size / 10);
  });

  it('searches all names, and reads them once for several words', async (t) => {
    await leavePods();
    await page.keyboard.press('/');
    const search = async (i) => {
      await page.getByRole('combobox', { name: 'Search' }).fill(namePod(i));
      await page.getByRole('option', { name: namePod(i) }).waitFor();
    };
    await measureTask(t, 'search for the last name', () => search(size - 1));
    assert.ok((await measureTask(t, 'another search', () => search(size - 2))) <= size / 10);
    await page.keyboard.press('Escape');
  });

  it('says what is wrong with all of them', async (t) => {
    const rows = await measureTask(t, 'overview', async () => {
      await page.goto('#/');
      await page.getByText(`${total} pods cannot be scheduled`).waitFor();
    });
    assert.ok(rows <= size * 1.2);
  });
});
