// The official JavaScript client, which runs exec and port-forward over WebSocket.
import * as k8s from '@kubernetes/client-node';
import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { PassThrough, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';

const namespace = process.env.NAMESPACE;
const config = new k8s.KubeConfig();
config.loadFromDefault();
const core = config.makeApiClient(k8s.CoreV1Api);
const limit = { timeout: 60_000 };

/** Runs a script in the pod, and returns its output and the status with which it ended. */
async function exec(script, stdin = null) {
  const [stdout, stderr] = [new PassThrough(), new PassThrough()];
  const output = Promise.all([text(stdout), text(stderr)]);
  const status = await new Promise((resolve, reject) => {
    new k8s.Exec(config).exec(namespace, 'web', 'web', ['sh', '-c', script], stdout, stderr, stdin, false, resolve).catch(reject);
  });
  return [...(await output), status];
}

test('an object is created, replaced, patched and deleted', limit, async () => {
  const name = 'crud';
  const made = await core.createNamespacedConfigMap({ namespace, body: { metadata: { name }, data: { a: '1' } } });
  await core.replaceNamespacedConfigMap({ namespace, name, body: { ...made, data: { a: '2' } } });
  await assert.rejects(core.replaceNamespacedConfigMap({ namespace, name, body: made }), { code: 409 });
  await core.patchNamespacedConfigMap({ namespace, name, body: [{ op: 'add', path: '/data/b', value: '3' }] });
  assert.deepEqual((await core.readNamespacedConfigMap({ namespace, name })).data, { a: '2', b: '3' });
  await core.deleteNamespacedConfigMap({ namespace, name });
  await assert.rejects(core.readNamespacedConfigMap({ namespace, name }), { code: 404 });
});

test('an informer sees every change', limit, async (t) => {
  const name = 'watched';
  const informer = k8s.makeInformer(config, `/api/v1/namespaces/${namespace}/secrets`, () =>
    core.listNamespacedSecret({ namespace }),
  );
  const seen = [];
  for (const verb of ['add', 'update', 'delete']) informer.on(verb, (secret) => seen.push(`${verb} ${atob(secret.data.a)}`));
  const deleted = new Promise((resolve) => informer.on('delete', resolve));
  await informer.start();
  t.after(() => informer.stop());
  await core.createNamespacedSecret({ namespace, body: { metadata: { name }, stringData: { a: '1' } } });
  await core.replaceNamespacedSecret({ namespace, name, body: { metadata: { name }, stringData: { a: '2' } } });
  await core.deleteNamespacedSecret({ namespace, name });
  await deleted;
  assert.deepEqual(seen, ['add 1', 'update 2', 'delete 2']);
});

test('exec keeps the streams apart and tells the exit code', limit, async () => {
  const [stdout, stderr, status] = await exec('tty; echo err >&2; exit 3');
  assert.deepEqual([stdout, stderr, status.details.causes], ['not a tty\n', 'err\n', [{ reason: 'ExitCode', message: '3' }]]);
});

test('exec passes binary input unchanged', limit, async () => {
  const data = randomBytes(1_000_000);
  const stdin = new Readable({ read() {} });
  stdin.push(data);
  const [stdout, , status] = await exec(`head -c ${data.length} | sha256sum`, stdin);
  assert.deepEqual([stdout.slice(0, 64), status.status], [createHash('sha256').update(data).digest('hex'), 'Success']);
});

test('the log is read', limit, async () => {
  const log = new PassThrough();
  await new k8s.Log(config).log(namespace, 'web', 'web', log, { follow: false, timestamps: false, tailLines: 1 });
  assert.equal(await text(log), 'second line\n');
});

test('a port is forwarded', limit, async (t) => {
  const forward = new k8s.PortForward(config);
  const server = createServer(async (socket) => {
    const connection = await forward.portForward(namespace, 'web', [8080], socket, null, socket);
    t.after(() => {
      connection.close();
      socket.destroy();
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const response = await fetch(`http://127.0.0.1:${server.address().port}/numbers`);
  const want = Array.from({ length: 100_000 }, (_, i) => `${i + 1}\n`).join('');
  assert.ok((await response.text()) === want, 'the body differs');
});
