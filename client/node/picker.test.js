'use strict';

const assert = require('node:assert');
const fs = require('node:fs');
const test = require('node:test');
const { Pool, Stats } = require('./picker');

const PICKS = 40_000;

test('the picker passes the shared vectors', () => {
  let [pool, seed] = [undefined, 1];
  const random = () => (seed = (seed * 48271) % 0x7fffffff) / 0x7fffffff;
  for (const [index, line] of fs.readFileSync(`${__dirname}/../tests/picker-vectors.txt`, 'utf8').split('\n').entries()) {
    if (!line || line.startsWith('#')) continue;
    const [step, ...words] = line.split(' ');
    const values = words.map(Number);
    const expect = (actual, tolerance) =>
      assert(values.every((value, at) => Math.abs(actual[at] - value) <= tolerance(value)), `line ${index + 1}: ${line}: got ${actual}`);
    const steps = {
      weights: () => (pool = new Pool(values.map((weight) => ({ stats: new Stats(), weight })), 0, random)),
      end(at, code, milliseconds, count) {
        for (let call = 0; call < count; call += 1) {
          pool.members[at].stats.start();
          pool.members[at].stats.end(code, milliseconds / 1000);
        }
      },
      open: () => values.forEach((count, at) => (pool.members[at].stats.inFlight += count)),
      wait: (seconds) => pool.advance(pool.settled + seconds),
      slowness: () => expect(pool.members.map(({ stats }) => stats.slowness), (value) => value / 100),
      shares() {
        const shares = values.map(() => 0);
        for (let pick = 0; pick < PICKS; pick += 1) shares[pool.pick()] += 100 / PICKS;
        expect(shares, () => 1);
      },
    };
    steps[step](...values);
  }
});
