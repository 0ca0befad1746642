// Text from users, the keyboard, themes, a partition, tokens and `portolan dashboard`, on three control planes.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { Federation } from './federation.js';
import { Lab, cluster, eventually, panel, portolan, screenshot, shows } from './harness.js';

/** @import { Page } from 'playwright-core' */

const MARKUP = '<img src=x onerror=alert(1)><script>alert(2)</script>"\'&amp;';
const NAMES = ['east', 'north', 'west'];

/**
 * Presses Tab until the element with this text has the focus, and checks that the focus is visible.
 * @param {Page} page
 * @param {string} text
 */
async function tabTo(page, text) {
  for (let presses = 0; presses < 40; presses++) {
    await page.keyboard.press('Tab');
    const [focused, outline] = await page.evaluate(() => {
      const element = document.activeElement ?? document.body;
      return [element.textContent, getComputedStyle(element).outlineStyle];
    });
    if (focused === text) return assert.equal(outline, 'solid');
  }
  assert.fail(`Tab does not reach ${text}`);
}

/**
 * The brightness of the page's background, from 0 to 255.
 * @param {Page} page
 */
const brightness = (page) => page.evaluate(() => Number(/\d+/.exec(getComputedStyle(document.body).backgroundColor)));

test('three control planes', async (t) => {
  const lab = new Lab(t);
  const federation = await new Federation(lab, NAMES.map((name) => ({ name, region: name, services: ['cart.shop', 'checkout.shop'] }))).prepare();
  const [tokens, tokenFile, token] = [federation.path('tokens'), federation.path('token'), 'a-token-that-is-only-for-this-test'];
  writeFileSync(tokens, `viewer read ${token}\n`);
  writeFileSync(tokenFile, token);
  const [east] = await Promise.all([
    federation.start('east'),
    federation.start('north', '--admin-tokens', tokens),
    federation.start('west', '--admin-tokens', tokens, '--admin-tls'),
  ]);
  const url = `http://${federation.address('east')}/`;
  const page = await lab.open(url);
  await shows(page.locator('.stats'), /3 of 3.*leader/);

  await t.test('names and reasons are text', async () => {
    const drain = ['--reason', MARKUP, '--over', '0s', '--address', federation.address('east')];
    await eventually(() => portolan('drain', 'region=west', ...drain));
    await portolan('drain', 'zone=north-a', '--local', ...drain);
    await federation.nack('east', { id: `${MARKUP}\u202e`, service: 'cart.shop', reason: MARKUP });
    /** @type {[string, number][]} */
    const views = [
      ['#/', 1], ['#/drains', 2], ['#/clients', 3], ['#/events', 2],
      [`#/service?name=${encodeURIComponent(MARKUP)}`, 1], [`#/events?service=${encodeURIComponent(MARKUP)}`, 1],
    ];
    for (const [view, times] of views) {
      await page.goto(url + view);
      await eventually(async () => {
        const text = await page.locator('main').innerText();
        assert.ok(text.split(MARKUP).length > times, `${view}: ${text}`);
        assert.doesNotMatch(text, /\u202e/);
      });
      assert.equal(await page.locator('main img, main script').count(), 0);
      if (!view.includes('?')) await screenshot(page, `text-${view.slice(2) || 'overview'}`);
    }
  });

  await t.test('the Content-Security-Policy forbids markup from strings', async () => {
    const other = await page.context().browser()?.newPage();
    assert.ok(other);
    await other.goto(url);
    await assert.rejects(other.evaluate(() => (document.body.innerHTML = '<b>')), /TrustedHTML/);
    await other.close();
  });

  await t.test('the keyboard reaches a plan, and updates keep the focus', async () => {
    await page.goto(`${url}#/`);
    await tabTo(page, 'Services');
    await page.keyboard.press('Enter');
    await shows(panel(page, 'Services'), /1–2 of 2/);
    await page.keyboard.press('/');
    await page.keyboard.type('check');
    await shows(panel(page, 'Services'), /1–1 of 1/);
    await tabTo(page, 'checkout.shop');
    for (let polls = 0; polls < 2; polls++) await page.waitForResponse(/dashboard\/services/);
    await page.keyboard.press('Enter');
    await shows(panel(page, 'Explain'), /east-a\/east 100% 1\/1 .*nearest.*drained by/);
    await page.goBack();
    await shows(panel(page, 'Services'), /1–1 of 1/);
  });

  await t.test('the theme follows the system until one is chosen', async () => {
    await page.goto(`${url}#/`);
    assert.ok((await brightness(page)) > 200);
    await page.emulateMedia({ colorScheme: 'dark' });
    assert.ok((await brightness(page)) < 50);
    await tabTo(page, 'Theme: auto');
    await page.keyboard.press('Space');
    await page.reload();
    assert.ok((await brightness(page)) > 200);
  });

  await t.test('no page is wider than a phone', async () => {
    const phone = await lab.open(url, { viewport: { width: 375, height: 700 } });
    for (const view of ['services', 'service?name=cart.shop', 'clients', 'drains', 'events', 'what-if?scope=region%3Deast', '']) {
      await phone.goto(`${url}#/${view}`);
      await shows(phone.locator('main'), /^(?!.*Loading).+$/);
      assert.equal(await phone.evaluate(() => document.documentElement.scrollWidth), 375, view);
    }
    await screenshot(phone, 'phone');
    await phone.close();
  });

  const north = await lab.open(`http://${federation.address('north')}/`);

  await t.test('a control plane with tokens asks for one, and again when it is revoked', async () => {
    const signIn = async (/** @type {string} */ text) => {
      await north.getByLabel('Token').fill(text);
      await north.keyboard.press('Enter');
    };
    await signIn('wrong é');
    await shows(north.getByRole('alert'), /Refused: the token is not in/);
    await screenshot(north, 'sign-in');
    await signIn(token);
    await shows(north.locator('#connection'), /seen from north Live/);
    writeFileSync(tokens, `viewer read another-${token}\n`);
    await shows(north.getByRole('alert'), /Refused: the token is not in/);
    writeFileSync(tokens, `viewer read ${token}\n`);
    await signIn(token);
    await shows(cluster(north, 'west'), /drain fresh/);
  });

  const opened = federation.path('opened');
  writeFileSync(federation.path('xdg-open'), `#!/bin/sh\nprintf %s "$1" > '${opened}'\n`, { mode: 0o755 });
  const login = ['--admin-token-file', tokenFile, '--admin-ca', federation.path('certs/ca.pem')];
  const proxy = lab.start(['portolan', 'dashboard', '--address', federation.address('west'), ...login], { PATH: lab.folder });
  const [link, origin, key] = await proxy.prints(/(http:\S+)\/#token=(\S+)/);
  const west = await lab.open(link);

  await t.test('portolan dashboard adds TLS and the token, and only reads', async () => {
    await eventually(() => assert.equal(readFileSync(opened, 'utf8'), link));
    await shows(west.locator('#connection'), /seen from west Live/);
    assert.equal(west.url(), `${origin}/#/`);
    assert.notEqual(key, token);
    assert.equal((await fetch(`${origin}/api/v1/status`)).status, 401);
    assert.equal((await fetch(`${origin}/api/v1/drains/region=west`, { method: 'DELETE', headers: { authorization: `Bearer ${key}` } })).status, 403);
    await assert.rejects(portolan('dashboard', '--no-open', '--address', federation.address('north')), /--admin-token-file/);
  });

  await t.test('the Origin check covers the dashboard', async () => {
    for (const site of [url, `${url}api/v1/dashboard/overview`, origin]) {
      assert.equal((await fetch(site, { headers: { origin: 'https://site.example' } })).status, 403);
    }
  });

  await t.test('every control plane shows its side of a partition', async () => {
    const pages = Object.entries({ east: page, north, west });
    federation.partition(true);
    for (const [name, side] of pages) {
      for (const other of NAMES) await shows(cluster(side, other), other === name ? /here.* fresh/ : /(suspect|stale|isolated) 2\/2 ready heard \d+ s ago/);
      await shows(side.locator('.stats'), /1 of 3.*Read-only/);
      await shows(side.locator('#connection'), /Live$/);
    }
    await screenshot(page, 'partition');
    await page.goto(`${url}#/drains`);
    await shows(panel(page, 'Drains'), /region=west.*Complete 100% (Yes|No|Unknown)/);
    await page.goto(`${url}#/what-if?scope=region%3Dnorth`);
    await shows(panel(page, 'Prediction'), /north-a\/north 2 → 0/);
    await page.goto(`${url}#/`);
    federation.partition(false);
    for (const [, side] of pages) await shows(side.locator('.stats'), /3 of 3/);
  });

  await t.test('an outage leads every page, and replaces the error ratio', async () => {
    await federation.nack('east', { id: 'caller', service: 'gone.shop', reason: 'test' });
    await shows(page.locator('#outages'), /for \d+ s ERROR no_endpoints: gone\.shop does not exist/);
    await shows(page.locator('.stats'), /Errors Outage/);
    await screenshot(page, 'outage');
    await shows(west.locator('#outages'), /east reports no_endpoints: gone\.shop does not exist/);
    await shows(west.locator('.stats'), /Errors Outage/);
    await screenshot(west, 'outage-elsewhere');
    await page.goto(`${url}#/events`);
    await shows(page.locator('#outages'), /gone\.shop/);
  });

  await t.test('portolan dashboard reports a control plane that has stopped', async () => {
    const [direct] = await lab.start(['portolan', 'dashboard', '--no-open', '--address', federation.address('east')]).prints(/http:\S+/);
    const viewer = await lab.open(direct);
    await shows(viewer.locator('#connection'), /Live$/);
    await east.stop();
    await shows(viewer.locator('#banner'), /no control plane answers at .* This data is \d+ s old/);
  });
});
