// The overview and a service's graphs, during a gray failure and a drain under real calls.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { Lab, REPORT, panel, screenshot, shows } from './harness.js';

test('a gray failure and a drain', async (t) => {
  const lab = new Lab(t);
  const runner = lab.start(['run', 'chaos-tests/dashboard/gray-failure.yaml', '--keep', '--report', join(REPORT, 'gray-failure')]);
  const [, url] = await runner.prints(/dashboard of \S+: (\S+)/);
  const overview = await lab.open(url);
  const service = await lab.open(`${url}#/service?name=checkout.shop`);
  const graphs = panel(service, 'Last 30 minutes');
  await shows(panel(overview, 'Needs attention'), /Nothing/);
  await shows(graphs, /Rate \d+ rps.* Errors 0%, peak 0%/);

  await shows(panel(overview, 'Needs attention'), /for \d+ s checkout\.shop.*degraded/);
  await shows(overview.locator('.stats'), /Cross-zone [5-9]\d% measured, all clusters/);
  await screenshot(overview, 'gray-failure');

  await shows(panel(overview, 'Needs attention'), /for \d\d s region=\S+ has a drain of 100%/);
  await screenshot(overview, 'drain');
  await shows(graphs, /Errors 0%, peak [1-9].* us-west\S+ [3-4]\d%/);
  assert.match((await graphs.locator('.mark title').allTextContents()).join(), /drained by/);
  await screenshot(service, 'graphs');
});
