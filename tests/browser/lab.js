// A lab for the browser tests. With LAB=DIR it takes one that runs, and leaves it running.
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { Agent, request } from 'node:https';
import { tmpdir } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

/** Returns a path from the module's root. */
export const fromRoot = (path) => fileURLToPath(new URL(`../../${path}`, import.meta.url));

const dir = process.env.LAB ?? mkdtempSync(`${tmpdir()}/skein-browser-`);

/** Runs skein and returns what it has printed. */
export const skein = async (...args) => (await promisify(execFile)(fromRoot('bin/skein'), args)).stdout.trim();

/** Runs a verb of the lab. */
export const lab = (...args) => skein('lab', '--lab-dir', dir, ...args);

/** How the test itself reaches p1, as the administrator: {origin, cert, key, agent}. */
export const admin = {};

/** Starts a lab of so many peers. */
export async function startLab(peers) {
  if (!process.env.LAB) await lab('up', '--peers', `${peers}`, '--images', fromRoot('build/images'));
  process.env.KUBECONFIG = await lab('kubeconfig');
  const { clusters, users } = JSON.parse(await skein('config', 'view', '--raw', '--minify', '--context', 'p1', '-o', 'json'));
  const [{ cluster }, { user }] = [clusters[0], users[0]];
  const [ca, cert, key] = [cluster['certificate-authority-data'], user['client-certificate-data'], user['client-key-data']].map(
    (text) => Buffer.from(text, 'base64'),
  );
  Object.assign(admin, {
    origin: cluster.server,
    cert,
    key,
    agent: new Agent({ ca, cert, key, servername: cluster['tls-server-name'], keepAlive: true, maxSockets: 16 }),
  });
}

/** Gives the lab the shop, its users, and pods that are in trouble. */
export async function fillLab() {
  await skein('apply', '-f', fromRoot('tests/browser/cluster.yaml'), '-f', fromRoot('examples/shop/2-services.yaml'));
  await skein('wait', '-n', 'shop', '--for=condition=Ready', 'pod/hostile', '--timeout=3m');
  await skein('wait', '-n', 'shop', '--for=condition=Available', 'deployment/catalog', '--timeout=3m');
}

/** Returns the milliseconds of CPU that the daemon of p1 has used. */
export async function readDaemonCPU() {
  const { stdout } = await promisify(execFile)('pgrep', ['-f', `daemon --data-dir ${dir}/p1$`]);
  const [user, system] = readFileSync(`/proc/${stdout.trim()}/stat`, 'utf8').split(' ').slice(13);
  return 10 * user + 10 * system;
}

/** Takes the lab away, if it is the test's own. */
export async function stopLab() {
  admin.agent?.destroy();
  if (process.env.LAB) return;
  await lab('down');
  rmSync(dir, { recursive: true, force: true });
}

/** Sends a request to the API as the administrator, and returns the JSON of any response. */
export function ask(method, path, body) {
  const headers = { 'Content-Type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json' };
  return new Promise((resolve, reject) => {
    const read = async (response) => resolve(JSON.parse(Buffer.concat(await response.toArray())));
    request(admin.origin + path, { method, headers, agent: admin.agent }, read)
      .on('error', reject)
      .end(body && JSON.stringify(body));
  });
}

/** Waits until check returns something true, and returns that. */
export async function eventually(what, check) {
  for (const end = Date.now() + 90_000; Date.now() < end; await sleep(300)) {
    const result = await check();
    if (result) return result;
  }
  throw new Error(`it never came true that ${what}`);
}
