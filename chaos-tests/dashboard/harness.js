// Starts Chromium and Portolan's programs for the tests. PORTOLAN_CHAOS, CHROMIUM and PORTOLAN_REPORT override their paths.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { chromium } from 'playwright-core';

/** @import { Locator, Page } from 'playwright-core' */

const ROOT = resolve(import.meta.dirname, '../..');
const PROGRAM = process.env.PORTOLAN_CHAOS ?? join(ROOT, 'target/debug/portolan-chaos');
export const REPORT = resolve(ROOT, process.env.PORTOLAN_REPORT ?? 'report/dashboard');
/** The limit for anything whose duration is not under test. */
const PATIENCE_MS = 60_000;

/**
 * Retries `check` until it no longer throws.
 * @template T
 * @param {() => T | Promise<T>} check
 */
export async function eventually(check, withinMs = PATIENCE_MS) {
  const deadline = Date.now() + withinMs;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await sleep(200);
    }
  }
}

/**
 * Waits until the text of `locator`, with its white space collapsed, matches.
 * @param {Locator} locator
 * @param {RegExp} pattern
 */
export const shows = (locator, pattern) =>
  eventually(async () => assert.match((await locator.allInnerTexts()).join(' ').replace(/\s+/g, ' ').trim(), pattern));

/**
 * @param {Page} page
 * @param {string} title
 */
export const panel = (page, title) => page.getByRole('region', { name: title, exact: true });

/**
 * @param {Page} page
 * @param {string} name
 */
export const cluster = (page, name) => page.locator(`.cluster[data-key="${name}"]`);

/**
 * @param {Page} page
 * @param {string} name
 */
export const screenshot = (page, name) => page.screenshot({ path: join(REPORT, `${name}.png`), fullPage: true });

/**
 * Runs a `portolan` command to its end.
 * @param {string[]} words
 */
export const portolan = async (...words) => (await promisify(execFile)(PROGRAM, ['portolan', ...words])).stdout;

/** The processes, files and browser of one test. */
export class Lab {
  folder = mkdtempSync(join(tmpdir(), 'portolan-dashboard-'));
  /** @type {(() => unknown)[]} */
  #cleanup = [() => rmSync(this.folder, { recursive: true })];
  /** @type {import('playwright-core').Browser | undefined} */
  #browser;
  /** @type {string[]} */
  #faults = [];

  /** @param {import('node:test').TestContext} test Fails at its end if a page threw, broke its CSP, wrote, or called another site. */
  constructor(test) {
    assert.ok(existsSync(PROGRAM), `${PROGRAM} is missing: run \`cargo build\``);
    test.after(async () => {
      for (const step of this.#cleanup.reverse()) await step();
      assert.deepEqual(this.#faults, []);
    });
  }

  /** @param {() => unknown} step */
  defer(step) {
    this.#cleanup.push(step);
  }

  /**
   * Starts `portolan-chaos`. As a control plane, it also ends if this process is killed.
   * @param {string[]} words
   * @param {Record<string, string>} environment
   */
  start(words, environment = {}) {
    const child = spawn(PROGRAM, words, { cwd: ROOT, env: { ...process.env, ...environment } });
    const exited = once(child, 'exit');
    let output = '';
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text));
    const stop = () => {
      child.kill('SIGTERM');
      return exited;
    };
    this.defer(stop);
    /** @param {RegExp} pattern */
    const prints = (pattern) => eventually(() => pattern.exec(output) ?? assert.fail(`expected ${pattern} in:\n${output.slice(-3000)}`));
    return { stop, prints, pressEnter: () => child.stdin.write('\n') };
  }

  /**
   * Opens a page in a browser profile of its own.
   * @param {string} url
   * @param {import('playwright-core').BrowserContextOptions} options
   */
  async open(url, options = {}) {
    const browser = (this.#browser ??= await this.#launch());
    const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, ...options });
    page.setDefaultTimeout(PATIENCE_MS);
    page.on('pageerror', (error) => this.#faults.push(String(error.stack)));
    page.on('dialog', (dialog) => this.#faults.push(`dialog: ${dialog.message()}`));
    page.on('console', (message) => {
      if (message.type() === 'error' && !message.text().startsWith('Failed to load resource')) this.#faults.push(message.text());
    });
    page.on('request', (request) => {
      const isOwn = new URL(request.url()).origin === new URL(url).origin;
      if (!isOwn || request.method() !== 'GET') this.#faults.push(`${request.method()} ${request.url()}`);
    });
    await page.goto(url);
    return page;
  }

  async #launch() {
    const candidates = (process.env.PATH ?? '').split(delimiter).flatMap((it) => [join(it, 'chromium'), join(it, 'chromium-browser')]);
    const executablePath = process.env.CHROMIUM ?? candidates.find(existsSync);
    assert.ok(executablePath, 'chromium is not on the PATH: install it, or set CHROMIUM');
    const browser = await chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'] });
    this.defer(() => browser.close());
    return browser;
  }
}
