// The overview and a service's graphs, during a gray failure and a drain under real calls.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { Lab, REPORT, cluster, panel, screenshot, shows } from './harness.js';

/** @param {import('playwright-core').Locator} locator */
async function isWithinPhone(locator) {
  const box = await locator.boundingBox();
  assert.ok(box && box.x >= 0 && box.x + box.width <= 375, JSON.stringify(box));
}

test('a gray failure and a drain', async (t) => {
  const lab = new Lab(t);
  const runner = lab.start(['run', 'chaos-tests/dashboard/gray-failure.yaml', '--keep', '--report', join(REPORT, 'gray-failure')]);
  const [, home, url] = await runner.prints(/dashboard of (\S+): (\S+)/);
  const [, far] = await runner.prints(/dashboard of usw\S+: (\S+)/);
  const unaffected = await lab.open(far);
  const phone = await lab.open(far, { viewport: { width: 375, height: 700 } });
  const overview = await lab.open(url);
  const service = await lab.open(`${url}#/service?name=checkout.shop`);
  const graphs = panel(service, 'Last 30 minutes');
  await shows(panel(overview, 'Needs attention'), /Nothing/);
  await shows(graphs, /Rate \d+ rps.* Errors 0%, peak 0%/);

  await shows(panel(overview, 'Needs attention'), /for \d+ s checkout\.shop.*degraded/);
  await shows(overview.locator('.stats'), /Cross-zone [5-9]\d% measured, all clusters/);
  await screenshot(overview, 'gray-failure');
  await shows(panel(service, 'Needs attention'), /checkout\.shop:8080 us-east-1a → us-east-1a\S+ is degraded/);
  await shows(cluster(unaffected, home), /us-east-1a: unhealthy us-east-1b$/);
  await screenshot(unaffected, 'gray-failure-elsewhere');
  await isWithinPhone(phone.locator('.measured [data-to="errors"]').first());
  await screenshot(phone, 'gray-failure-phone');

  await shows(panel(overview, 'Needs attention'), /for \d\d s region=\S+ has a drain of 100%/);
  await screenshot(overview, 'drain');
  await phone.goto(`${far}#/drains`);
  for (const title of ['Progress', 'Drained']) await isWithinPhone(phone.locator(`[data-title="${title}"]`));
  await screenshot(phone, 'drain-phone');
  await shows(graphs, /Errors 0%, peak [1-9].* us-west\S+ [3-4]\d%/);
  assert.match((await graphs.locator('.mark title').allTextContents()).join(), /drained by/);
  await screenshot(service, 'graphs');
});
