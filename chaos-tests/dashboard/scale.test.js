// 50 clusters and 5,000 services. PORTOLAN_CONTROL_PLANES sets how many of the clusters run, and share the services.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Federation } from './federation.js';
import { Lab, cluster, panel, screenshot, shows } from './harness.js';

const [CLUSTERS, SERVICES] = [50, 5000];
const RUNNING = Number(process.env.PORTOLAN_CONTROL_PLANES ?? 4);

test('50 clusters and 5,000 services', async (t) => {
  const lab = new Lab(t);
  const services = Array.from({ length: SERVICES }, (_, index) => `api-${index}.team-${index % 40}`);
  const clusters = Array.from({ length: CLUSTERS }, (_, index) => ({
    name: `cluster-${index}`,
    region: `region-${index % 10}`,
    services: services.filter((_, service) => service % RUNNING === index),
  }));
  const federation = await new Federation(lab, clusters).prepare();
  for (const { name } of clusters.slice(0, RUNNING)) await federation.start(name);
  const url = `http://${federation.address('cluster-0')}/`;
  const page = await lab.open(`${url}#/services`);

  await t.test('the list is searched and paged', async () => {
    await shows(panel(page, 'Services'), /1–50 of 5,000/);
    await page.getByRole('button', { name: 'Next' }).click();
    await shows(panel(page, 'Services'), /51–100 of 5,000/);
    await screenshot(page, 'scale-services');
    await page.getByRole('searchbox').fill('api-4999');
    await page.getByRole('link', { name: 'api-4999.team-39' }).click();
    await shows(panel(page, 'Explain'), new RegExp(`cluster-${4999 % RUNNING}-a/cluster-${4999 % RUNNING} 100% 1/1`));
  });

  await t.test('what-if lists the worst services', async () => {
    await page.goto(`${url}#/what-if?scope=cluster%3Dcluster-1`);
    await shows(panel(page, 'Prediction'), new RegExp(`Without endpoints ${(SERVICES / RUNNING).toLocaleString('en')} of 5,000 .*The worst 50 are shown`));
  });

  await t.test('polling does not grow with the services', async () => {
    await page.goto(`${url}#/`);
    await shows(cluster(page, 'cluster-49'), /cluster-49/);
    assert.equal(await page.locator('.cluster').count(), CLUSTERS);
    await page.evaluate(() => performance.clearResourceTimings());
    await sleep(5000);
    const sizes = await page.evaluate(() => /** @type {PerformanceResourceTiming[]} */ (performance.getEntriesByType('resource')).map((it) => it.transferSize));
    const bytes = sizes.reduce((sum, size) => sum + size);
    t.diagnostic(`${sizes.length} requests and ${bytes} bytes in 5 s`);
    assert.ok(sizes.length <= 25 && bytes < 200_000);
    await screenshot(page, 'scale-overview');
  });

  // No clients run here, so this response is made up: it is the largest that 50 clusters can cause.
  await t.test('a full matrix is drawn and updated', async () => {
    let rate = 0;
    await page.route('**/dashboard/planned', (route) => {
      rate += 10;
      const flow = { rate, zoned: rate, crossZone: rate, succeeded: 0, failed: 0 };
      const flows = clusters.flatMap((from) => clusters.map((to) => ({ ...flow, source: from.name, destination: to.name })));
      return route.fulfill({ json: { flows, omittedServices: 4750, omittedDemand: 900, ageMs: 0 } });
    });
    const cells = page.locator('.planned .cell[data-heat]');
    await shows(panel(page, 'Traffic'), /4,750 least busy services \(900 rps\) are left out/);
    assert.equal(await cells.count(), 10 * 10);
    await page.getByLabel('Group by').selectOption('cluster');
    assert.equal(await cells.count(), CLUSTERS * CLUSTERS);
    await shows(cells.last(), new RegExp(`^2% ${rate + 20} rps$`));
    const took = await page.getByLabel('Group by').evaluate(async (select) => {
      const started = performance.now();
      select.dispatchEvent(new Event('change'));
      await new Promise(requestAnimationFrame);
      return performance.now() - started;
    });
    t.diagnostic(`redrawing 2,500 cells took ${took.toFixed(0)} ms`);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 1280);
    await screenshot(page, 'scale-matrix');
  });
});
