// The dashboards of two regions, while the scenario runner sends real calls and takes one of the regions down.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { Lab, REPORT, cluster, eventually, panel, screenshot, shows } from './harness.js';

/** @import { Page } from 'playwright-core' */

/**
 * @param {Page} page
 * @param {'measured' | 'planned'} kind
 * @param {string} source
 * @param {string} column
 */
const cell = (page, kind, source, column) => page.locator(`.matrix .${kind} [data-key="${source}"] [data-to="${column}"]`);

test('a region loss', async (t) => {
  const lab = new Lab(t);
  const command = ['run', 'chaos-tests/dashboard/region-loss.yaml', '--keep', '--report', join(REPORT, 'scenario')];
  const runner = lab.start(command, { PORTOLAN_TEST_PACED_STEPS: '1' });
  /** Lets the next step happen, and waits until the runner prints `action`. */
  const step = (/** @type {RegExp} */ action) => {
    runner.pressEnter();
    return runner.prints(action);
  };
  const link = async (/** @type {string} */ name) => (await runner.prints(new RegExp(`dashboard of ${name}: (\\S+)`)))[1];
  const east = await lab.open(await link('use1-a'));
  const west = await lab.open(await link('usw2-a'), { colorScheme: 'dark' });
  const local = 'us-east-1a/use1-a';

  /**
   * Each phase starts from the state that the previous one left, so the first failure ends the test.
   * @param {string} name
   * @param {() => Promise<void>} check
   */
  async function phase(name, check) {
    let passed = false;
    await t.test(name, () => check().then(() => void (passed = true)));
    assert.ok(passed, `failed: ${name}`);
  }

  await phase('calls stay in their zone', async () => {
    await shows(cell(east, 'measured', local, 'use1-a'), /^100% \d+ rps/);
    await shows(cell(east, 'measured', local, 'cross-zone'), /^0%$/);
    await shows(cell(east, 'planned', 'euw1-b', 'euw1-b'), /^100% \d+ rps$/);
    await shows(east.locator('.stats'), /6 of 6/);
    await shows(east.locator('.measured .from'), new RegExp(`^${local} us-east-1b/use1-a`));
  });

  await phase('failed calls show as errors, and the loss as a 70/30 split', async () => {
    await step(/fail 50% of calls/);
    await shows(cell(east, 'measured', local, 'use1-a'), /% errors/);
    await step(/\bheal\b/);
    await step(/kill region us-east \(backends\)/);
    await shows(cluster(east, 'use1-a'), /fresh 0\/4 ready/);
    await east.getByLabel('Group by').selectOption('region');
    await shows(cell(east, 'measured', local, 'cross-zone'), /^100%$/);
    for (const [kind, source] of /** @type {const} */ ([['planned', 'us-east'], ['measured', local]])) {
      await eventually(async () => {
        const shares = await Promise.all(['us-west', 'eu-west'].map(async (to) => parseFloat(await cell(east, kind, source, to).innerText())));
        assert.ok(Math.abs(shares[0] - 70) <= 5 && Math.abs(shares[1] - 30) <= 5, `${kind}: ${shares}`);
      });
    }
    await east.getByLabel('Group by').selectOption('cluster');
    await shows(panel(east, 'Needs attention'), /for \d+ s use1-b: no endpoint is ready/);
    // Another cluster shows the same calls, and counts them in its headline.
    await shows(cell(west, 'measured', 'use1-a', 'cross-zone'), /^([5-9]\d|100)(\.\d)?%$/);
    await shows(west.locator('.stats'), /Cross-zone [1-5]\d% measured/);
    await east.getByRole('link', { name: 'All events' }).click();
    await shows(panel(east, 'Events'), /shift .*checkout\.shop.* From us-east-1a\/use1-a: .*% → 0%/);
    await screenshot(east, 'shifts');
    await east.goBack();
    await shows(cell(east, 'planned', 'use1-a', 'cross-zone'), /^100%$/);
    await screenshot(east, 'failover');
  });

  await phase('the lost control plane keeps its data on screen, with its age', async () => {
    await step(/kill region us-east \(control plane\)/);
    await shows(east.locator('#banner'), /does not answer.*This data is [3-9] s old/);
    await shows(panel(east, 'Traffic'), /as of \d+ s ago/);
    await shows(cell(east, 'planned', 'euw1-b', 'euw1-b'), /^100%/);
    await screenshot(east, 'disconnected');
  });

  await phase('another region reports the clusters as failed', async () => {
    for (const name of ['use1-a', 'use1-b']) await shows(cluster(west, name), /failed 0\/4 ready heard ([6-9]|\d\d) s ago/);
    await shows(panel(west, 'Needs attention'), /use1-a: no heartbeat/);
    await shows(panel(west, 'Traffic'), /Reports from use1-a, use1-b are missing/);
    await shows(west.locator('.matrix thead'), /use1-a failed use1-b failed/);
    await west.emulateMedia({ colorScheme: 'light' });
    await screenshot(west, 'region-lost');
    await west.emulateMedia({ colorScheme: 'dark' });
    await screenshot(west, 'region-lost-dark');
  });

  await phase('both pages recover without a reload', async () => {
    await step(/restart region us-east/);
    await shows(east.locator('#connection'), /Live$/);
    await shows(east.locator('#banner'), /^$/);
    await shows(west.locator('.stats'), /6 of 6/);
    await shows(cluster(west, 'use1-a'), /fresh 4\/4 ready/);
    await east.close();
  });

  await phase('events, clients and explain tell the story', async () => {
    await west.getByRole('link', { name: 'Events', exact: true }).click();
    await shows(panel(west, 'Events'), /use1-a.*failed/);
    await screenshot(west, 'events');
    await west.getByRole('link', { name: 'Clients' }).click();
    await shows(panel(west, 'Clients'), /chaos-usw2-a-us-west-2a.*SYNCED/);
    await screenshot(west, 'clients');
    await west.getByRole('link', { name: 'Services' }).click();
    await shows(panel(west, 'Services'), /checkout\.shop 12\/12 6 \d+ rps \d+% cart\.shop/);
    await west.getByRole('link', { name: 'checkout.shop' }).click();
    await shows(panel(west, 'Explain'), /zone us-west-2a\/usw2-a \d+% 1\/1 .* configured/);
    await screenshot(west, 'explain');
  });

  await phase('what-if predicts an overload', async () => {
    await west.getByRole('link', { name: 'What-if' }).click();
    await west.getByLabel('Scope').selectOption('region=us-west');
    await west.getByLabel('Demand').fill('3');
    // The demand of us-east is unknown for up to 150 s after its restart, and a prediction does not refresh itself.
    await eventually(async () => {
      await west.getByRole('button', { name: 'Predict' }).click();
      await shows(panel(west, 'Prediction'), /Over capacity/);
      assert.doesNotMatch(await panel(west, 'Prediction').innerText(), /has restarted/);
    }, 180_000);
    await shows(panel(west, 'Prediction'), /Over capacity 1 .*checkout\.shop:8080 over capacity .*cart\.shop:8080 has endpoints .* unknown/);
    await screenshot(west, 'what-if');
    await west.getByLabel('Scope').selectOption('each-region');
    await west.getByRole('button', { name: 'Predict' }).click();
    await west.getByRole('link', { name: /region=eu-west/ }).click();
    await shows(panel(west, 'Prediction'), /eu-west-1a\/euw1-a 2 → 0/);
  });
});
