// A person's tasks in the dashboard, in Chromium, on a lab: `make browser`. Each test begins where it likes,
// with an administrator who is signed in by a token.
import assert from 'node:assert/strict';
import { after, afterEach, before, describe } from 'node:test';
import { testAccess } from './access.js';
import { closeBrowser, faults, openPage, signIn } from './browser.js';
import { fillLab, skein, startLab, stopLab } from './lab.js';
import { testLooking, testMesh } from './looking.js';
import { testWorking } from './working.js';

describe('dashboard', () => {
  const person = {};
  before(async () => {
    await startLab(3);
    await fillLab();
    person.token = await skein('create', 'token', 'admin', '-n', 'kube-system');
    person.page = await openPage();
    await signIn(person.page, person.token);
  });
  afterEach(() => assert.deepEqual(faults.splice(0), []));
  after(async () => {
    await closeBrowser();
    await stopLab();
  });
  testAccess(person);
  testWorking(person);
  testLooking(person);
  testMesh(person);
});
