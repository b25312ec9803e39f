// What a person changes: scale, edit, restart, roll back, create, delete; and logs and shells.
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { act, inspect, replaceInEditor } from './browser.js';
import { ask, eventually, skein } from './lab.js';

const catalog = '/apis/apps/v1/namespaces/shop/deployments/catalog';
const findMemory = async () => (await ask('GET', catalog)).spec.template.spec.containers[0].resources.requests.memory;
const click = (page, role, name) => page.getByRole(role, { name, exact: true }).click();

export function testWorking(person) {
  it('finds a Deployment by keyboard, scales it and sees its pods come', async () => {
    const { page } = person;
    await page.keyboard.press('/');
    await page.keyboard.type('deploy catal');
    await page.getByRole('option', { name: 'catalog' }).waitFor();
    await inspect(page, 'search');
    await page.keyboard.press('Enter');
    await act(page, 'Scale', { Replicas: '3' });
    await page.getByText('3 of 3 ready').waitFor();
    await page
      .getByRole('link', { name: /^catalog-/ })
      .nth(2)
      .waitFor();
    await inspect(page, 'deployment');
  });

  it('edits YAML after a dry run and a diff, and rolls the change back', async () => {
    const { page } = person;
    await page.goto('#/r/deployments.apps/shop/catalog?tab=yaml');
    await replaceInEditor(page, 'memory: 16Mi', 'memory: -1Mi');
    await click(page, 'button', 'Review changes');
    await page.getByRole('alert').getByText('must be greater than or equal to 0').waitFor();
    await replaceInEditor(page, 'memory: -1Mi', 'memory: 24Mi');
    await ask('PATCH', catalog, { metadata: { labels: { changed: 'meanwhile' } } });
    await click(page, 'button', 'Review changes');
    await page.locator('.cm-deletedChunk', { hasText: '16Mi' }).waitFor();
    await inspect(page, 'diff');
    assert.equal(await findMemory(), '16Mi');
    await click(page, 'button', 'Apply');
    await page.getByText('Applied catalog').waitFor();
    assert.equal(await findMemory(), '24Mi');
    assert.equal((await ask('GET', catalog)).metadata.labels.changed, 'meanwhile');

    await replaceInEditor(page, 'revisionHistoryLimit: ', 'revisionHistoryLimit: 1');
    await ask('PATCH', catalog, { spec: { revisionHistoryLimit: (await ask('GET', catalog)).spec.revisionHistoryLimit + 1 } });
    await click(page, 'button', 'Review changes');
    await page.getByText('Someone else changed spec.revisionHistoryLimit').waitFor();

    await click(page, 'link', 'Revisions');
    await act(page, 'Roll back');
    assert.equal(await findMemory(), '16Mi');
    await inspect(page, 'revisions');
  });

  it('restarts a StatefulSet and rolls that back', async () => {
    const { page } = person;
    const isRestarted = async () =>
      Boolean((await ask('GET', '/apis/apps/v1/namespaces/shop/statefulsets/ledger')).spec.template.metadata.annotations);
    await page.goto('#/r/statefulsets.apps/shop/ledger?tab=revisions');
    await page.getByRole('heading', { name: 'ledger' }).waitFor();
    await act(page, 'Restart');
    assert.ok(await isRestarted());
    await act(page, 'Roll back');
    assert.ok(!(await isRestarted()));
  });

  it('types in a shell and follows the log', async () => {
    const { page } = person;
    await page.goto('#/r/pods/shop/hostile?tab=terminal');
    await click(page, 'button', 'Start a shell');
    await page.locator('.xterm-rows', { hasText: '#' }).waitFor();
    await page.keyboard.insertText('stty size; echo $((6*7))x; echo early >/proc/1/fd/1');
    await page.keyboard.press('Enter');
    await page.locator('.xterm-rows', { hasText: /\d\d 1\d\d\s*42x/ }).waitFor();
    await inspect(page, 'terminal');
    await page.keyboard.press('Shift+Tab');
    assert.equal(await page.locator('.xterm :focus').count(), 0);
    await page.locator('.tabs').getByText('Logs').click();
    await page.getByRole('log').getByText('early').first().waitFor();
    const line = `<b>late ${Date.now()}`;
    await skein('exec', '-n', 'shop', 'hostile', '--', 'sh', '-c', `echo '${line}' >/proc/1/fd/1`);
    await page.getByRole('log').getByText(line).waitFor();
    await inspect(page, 'logs');
  });

  it('creates an object of a custom kind, sees its columns and deletes it', async () => {
    const { page } = person;
    await click(page, 'link', 'Create');
    await page.getByRole('textbox', { name: 'YAML' }).press('Control+a');
    await page.keyboard.press('Delete');
    await page.keyboard.insertText(
      '{apiVersion: example.com/v1, kind: Goose, metadata: {name: martin, namespace: shop}, spec: {wingspan: 163}}',
    );
    await click(page, 'button', 'Review changes');
    await click(page, 'button', 'Apply');
    await page.getByRole('heading', { name: 'martin', exact: true }).waitFor();
    await click(page, 'link', 'All resources');
    await inspect(page, 'kinds');
    await click(page, 'link', 'geese');
    await page.getByRole('cell', { name: '163' }).waitFor();
    await click(page, 'link', 'martin');
    await act(page, 'Delete');
    await page.getByText('No geese here').waitFor();
  });

  it('finds the log of a pod that was deleted', async () => {
    const { page } = person;
    const pods = '/api/v1/namespaces/shop/pods';
    const { name } = (await ask('GET', `${pods}?labelSelector=app=reservation&fieldSelector=status.phase=Running`)).items[0]
      .metadata;
    await page.goto(`#/r/pods/shop/${name}`);
    await page.getByRole('heading', { name }).waitFor();
    await act(page, 'Delete');
    await eventually('the pod is gone', async () => (await ask('GET', `${pods}/${name}`)).code === 404);
    await page.goto(`#/r/pods/shop/${name}`);
    await page.getByRole('log').getByText('listening').waitFor();
    await page.goto(`#/logs?ns=shop&words=listening`);
    await page.getByRole('log').getByText(name, { exact: true }).waitFor();
    await inspect(page, 'logsearch');
    await page.getByLabel('Namespace').selectOption('');
  });
}
