// Portolan's default picker, as the design notes describe it. Pure: the caller passes the time, in seconds.
'use strict';

/** A sample's weight falls to 1/e in about this many seconds, and is at most MAX_SAMPLE_WEIGHT. */
const MEMORY = 1.5;
const MAX_SAMPLE_WEIGHT = 0.3;
/** Each second without samples moves an estimate at least this fraction of the way to the median, on a log scale. */
const DRIFT = 0.05;
/** The more endpoints exceed this slowness, the faster estimates drift. */
const AVOIDED = 2;
/** A failure multiplies the estimate by this, up to MAX_LATENCY. */
const FAILURE_FACTOR = 4;
const MAX_LATENCY = 60;
/** After three failures, one that takes this many seconds replaces the estimate first. It has kept its call in flight, so it attracts no others. */
const LATE_FAILURE = 0.5;
/** A time that may be a stream's lifetime counts as at most this multiple of the estimate. */
const MAX_OUTLIER = 10;
/** Up to this multiple of the fast peers' latency is not slow. */
const TOLERANCE = 1.25;
/** An idle endpoint keeps slowness^-AVOIDANCE of the calls drawn for it. */
const AVOIDANCE = 6;
/** The most endpoints that a pick draws, and the most that it compares. */
const CHOICES = 16;
/** A failure adds this many points of penalty. Every four points halve an endpoint's draws. */
const PENALTY = 8;
const MAX_PENALTY = 24;
const CANCELLED = 1;
/** UNKNOWN, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL, UNAVAILABLE and DATA_LOSS. */
const FAULTS = new Set([2, 4, 8, 13, 14, 15]);

/** What one channel knows about one endpoint. */
class Stats {
  inFlight = 0;
  /** Calls that were picked and have not started. gRPC may drop one without notice, so each second resets this. */
  starting = 0;
  penalty = 0;
  /** The mean latency. Until `isMeasured`, a factor that failures have multiplied. */
  estimate = 1;
  isMeasured = false;
  /** The fast peers' latency, or 0. */
  reference = 0;
  /** These count the current second. */
  samples = 0;
  answers = 0;
  answerTime = 0;
  hasFailed = false;
  previousSamples = 0;

  get load() {
    return this.inFlight + this.starting;
  }

  get slowness() {
    if (!this.isMeasured) return this.estimate;
    return this.reference > 0 ? Math.max(this.estimate / (this.reference * TOLERANCE), 1) : 1;
  }

  /** The latency that counts for the peers' statistics, or 0. */
  get recent() {
    if (!this.isMeasured) return this.answers && this.answerTime / this.answers;
    return this.samples + this.previousSamples > 0 ? this.estimate : 0;
  }

  /** @returns {void} */
  start() {
    this.starting = Math.max(this.starting - 1, 0);
    this.inFlight += 1;
  }

  /**
   * @param {number} code the gRPC status
   * @param {number} duration
   * @returns {void}
   */
  end(code, duration) {
    this.inFlight -= 1;
    const latency = Math.max(Math.min(duration, this.isMeasured ? this.estimate * MAX_OUTLIER : Infinity, MAX_LATENCY), 1e-6);
    const inRun = this.penalty > 2 * PENALTY;
    if (code === CANCELLED) {
      if (this.isMeasured && latency > this.estimate) this.#sample(latency);
    } else if (FAULTS.has(code)) {
      this.penalty = Math.min(this.penalty + PENALTY, MAX_PENALTY);
      if (this.isMeasured && ((inRun && latency >= LATE_FAILURE) || latency > this.estimate)) this.estimate = latency;
      this.estimate = Math.min(this.estimate * FAILURE_FACTOR, MAX_LATENCY);
      this.samples += 1;
      this.hasFailed = true;
    } else {
      if (this.isMeasured && inRun) this.estimate = latency;
      this.penalty = 0;
      this.answers += 1;
      this.answerTime += latency;
      this.#sample(latency);
    }
  }

  /** @param {number} latency */
  #sample(latency) {
    this.samples += 1;
    const weight = Math.min(1 / (MEMORY * Math.max(this.samples, this.previousSamples)), MAX_SAMPLE_WEIGHT);
    if (this.isMeasured) this.estimate += weight * (latency - this.estimate);
  }

  /**
   * Ends a second. Both latencies are 0 if no peer has a recent one.
   * @param {number} median
   * @param {number} reference
   * @param {number} drift
   * @returns {void}
   */
  settle(median, reference, drift) {
    if (this.answers === 0 && !this.hasFailed) this.penalty = Math.max(this.penalty - 1, 0);
    if (!this.isMeasured && median > 0) {
      this.estimate = Math.min((this.recent || median) * this.estimate, MAX_LATENCY);
      this.isMeasured = true;
    } else if (this.samples === 0 && median > 0) {
      this.estimate *= (median / this.estimate) ** drift;
    }
    this.reference = reference;
    this.previousSamples = this.samples;
    this.samples = this.answers = this.answerTime = this.starting = 0;
    this.hasFailed = false;
  }
}

/** The ready endpoints of one locality. */
class Pool {
  /**
   * @param {{stats: Stats, weight: number}[]} members at least one
   * @param {number} settled when the current second began
   * @param {() => number} random
   */
  constructor(members, settled, random = Math.random) {
    let sum = 0;
    this.members = members;
    this.cumulative = members.map(({ weight }) => (sum += weight));
    this.order = members.map((_, index) => index);
    this.settled = settled;
    this.random = random;
  }

  /**
   * Ends the seconds that have passed. Picks do this, so that an idle channel needs no timer.
   * @param {number} now
   * @returns {void}
   */
  advance(now) {
    const passed = Math.floor(now - this.settled);
    this.settled += passed;
    for (let left = Math.min(passed, MAX_PENALTY + 1); left > 0; left -= 1) {
      const recent = this.members.map(({ stats }) => stats.recent).filter(Boolean).sort((a, b) => a - b);
      const [median, reference] = [2, 10].map((part) => recent[Math.floor(recent.length / part)] ?? 0);
      const avoided = this.members.filter(({ stats }) => stats.slowness > AVOIDED).length / this.members.length;
      for (const { stats } of this.members) stats.settle(median, reference, Math.max(avoided ** 2, DRIFT));
    }
  }

  /** @returns {number} the index of a member */
  pick() {
    const first = this.#draw();
    const { load, slowness } = this.members[first].stats;
    const isKept = load === 0 && (slowness <= 1 || this.random() < slowness ** -AVOIDANCE * Math.min(CHOICES / this.members.length, 1));
    return isKept ? first : this.#bestAgainst(first);
  }

  #draw() {
    const { cumulative } = this;
    for (let draws = 0; ; draws += 1) {
      const point = this.random() * cumulative[cumulative.length - 1];
      let low = 0;
      for (let high = cumulative.length - 1; low < high; ) {
        const middle = (low + high) >> 1;
        if (cumulative[middle] > point) high = middle;
        else low = middle + 1;
      }
      const halvings = this.members[low].stats.penalty >> 2;
      if (halvings === 0 || draws === CHOICES || this.random() * (1 << halvings) < 1) return low;
    }
  }

  /** @param {number} first */
  #bestAgainst(first) {
    const { members, order } = this;
    let best = first;
    for (let compared = 0; compared < Math.min(members.length, CHOICES); compared += 1) {
      // One step of a Fisher-Yates shuffle.
      const from = compared + Math.floor(this.random() * (members.length - compared));
      const index = order[from];
      order[from] = order[compared];
      order[compared] = index;
      const { stats, weight } = members[index];
      if (stats.load === 0 && stats.slowness <= 1 && weight >= members[first].weight) return index;
      if (this.#cost(index) < this.#cost(best)) best = index;
    }
    return best;
  }

  /** @param {number} index */
  #cost(index) {
    const { stats, weight } = this.members[index];
    return ((stats.load + 1) * stats.slowness) / weight;
  }
}

module.exports = { Pool, Stats };
