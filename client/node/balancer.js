// The picker as a load balancing policy of grpc-js (gRFC A52). One instance balances one locality.
'use strict';

const grpc = require('@grpc/grpc-js');
const { Pool, Stats } = require('./picker');

/**
 * @typedef {grpc.experimental.Endpoint & {endpointWeight?: number}} Endpoint
 * @typedef {{leaf: grpc.experimental.LeafLoadBalancer, stats: InstanceType<typeof Stats>, weight: number}} Child
 */

const NAME = 'portolan.LeastLoaded';
const { experimental } = grpc;
const { CONNECTING, IDLE, READY, TRANSIENT_FAILURE } = grpc.connectivityState;

const now = () => performance.now() / 1000;

class Config {
  getLoadBalancerName() {
    return NAME;
  }

  toJsonObject() {
    return { [NAME]: {} };
  }

  static createFromJson() {
    return new Config();
  }
}

class Picker {
  /**
   * @param {Child[]} ready
   * @param {number} settled
   */
  constructor(ready, settled) {
    this.pool = new Pool(ready, settled);
    this.pickers = ready.map(({ leaf }) => leaf.getPicker());
  }

  /**
   * @param {grpc.experimental.PickArgs} args
   * @returns {grpc.experimental.PickResult}
   */
  pick(args) {
    const began = now();
    this.pool.advance(began);
    const index = this.pool.pick();
    const { stats } = this.pool.members[index];
    const { pickResultType, subchannel, status, onCallStarted, onCallEnded } = this.pickers[index].pick(args);
    // Calls start in a later microtask, so a burst would otherwise all go to one endpoint.
    stats.starting += 1;
    return {
      pickResultType,
      subchannel,
      status,
      onCallStarted() {
        stats.start();
        onCallStarted?.();
      },
      onCallEnded(code, details, metadata) {
        stats.end(code, now() - began);
        onCallEnded?.(code, details, metadata);
      },
    };
  }
}

class Balancer {
  /** @type {Map<string, Child>} */
  #children = new Map();
  /** @type {Picker | undefined} */
  #picker;
  #isUpdating = false;
  #lastError = '';
  #helper;
  #childHelper;

  /** @param {grpc.experimental.ChannelControlHelper} helper */
  constructor(helper) {
    this.#helper = helper;
    this.#childHelper = experimental.createChildChannelControlHelper(helper, {
      updateState: (_state, _picker, error) => {
        this.#lastError = error ?? this.#lastError;
        if (!this.#isUpdating) this.#publish();
      },
    });
  }

  /**
   * @param {grpc.experimental.StatusOr<Endpoint[]>} endpoints
   * @param {grpc.experimental.TypedLoadBalancingConfig} _config
   * @param {grpc.ChannelOptions} options
   * @param {string} note
   * @returns {boolean}
   */
  updateAddressList(endpoints, _config, options, note) {
    if (endpoints.ok) this.#replace(endpoints.value, options, note);
    if (this.#children.size === 0) this.#lastError = endpoints.ok ? `no endpoints. ${note}` : endpoints.error.details;
    this.#publish();
    return true;
  }

  /**
   * @param {Endpoint[]} endpoints
   * @param {grpc.ChannelOptions} options
   * @param {string} note
   */
  #replace(endpoints, options, note) {
    const before = this.#children;
    this.#children = new Map();
    this.#isUpdating = true;
    for (const [key, endpoint] of new Map(endpoints.map((it) => [experimental.endpointToString(it), it]))) {
      // A leaf's subchannel is bound to the configuration that created it. The new one shares the old one's connection.
      const leaf = new experimental.LeafLoadBalancer(endpoint, this.#childHelper, options, note);
      this.#children.set(key, { leaf, stats: before.get(key)?.stats ?? new Stats(), weight: endpoint.endpointWeight || 1 });
      leaf.startConnecting();
    }
    for (const { leaf } of before.values()) leaf.destroy();
    this.#isUpdating = false;
  }

  #publish() {
    const having = (/** @type {grpc.connectivityState} */ state) =>
      [...this.#children.values()].filter(({ leaf }) => leaf.getConnectivityState() === state);
    const [ready, failed] = [having(READY), having(TRANSIENT_FAILURE)];
    // What answers after a failed connection may be a new process.
    for (const child of failed) child.stats = new Stats();
    if (ready.length > 0) {
      this.#picker = new Picker(ready, this.#picker?.pool.settled ?? now());
      this.#helper.updateState(READY, this.#picker, null);
    } else if (failed.length < this.#children.size) {
      this.#helper.updateState(CONNECTING, new experimental.QueuePicker(this), null);
    } else {
      const details = `${NAME}: no endpoint is reachable: ${this.#lastError}`;
      this.#helper.updateState(TRANSIENT_FAILURE, new experimental.UnavailablePicker({ details }), details);
    }
    for (const { leaf } of having(IDLE)) leaf.exitIdle();
  }

  /** It keeps every endpoint connected, so it is never idle. */
  exitIdle() {}

  /** Subchannels have their own backoff. */
  resetBackoff() {}

  destroy() {
    for (const { leaf } of this.#children.values()) leaf.destroy();
    this.#children.clear();
  }

  getTypeName() {
    return NAME;
  }
}

/** @returns {boolean} whether the library has the interface that this file is written against */
function isSupported() {
  const { ChildLoadBalancerHandler, LeafLoadBalancer, QueuePicker, UnavailablePicker } = experimental;
  const { createChildChannelControlHelper, endpointToString, registerLoadBalancerType } = experimental;
  const { startConnecting, getConnectivityState, getPicker, exitIdle, destroy } = LeafLoadBalancer?.prototype ?? {};
  const used = [QueuePicker, UnavailablePicker, createChildChannelControlHelper, endpointToString, registerLoadBalancerType];
  return (
    [...used, startConnecting, getConnectivityState, getPicker, exitIdle, destroy].every((it) => typeof it === 'function') &&
    LeafLoadBalancer.length === 4 &&
    ChildLoadBalancerHandler?.prototype.updateAddressList?.length === Balancer.prototype.updateAddressList.length
  );
}

/** @returns {string | undefined} the policy's name, unless the library does not support it */
function registerPicker() {
  if (!isSupported()) {
    console.warn('@portolan/grpc: this version of @grpc/grpc-js has another load balancer interface; using its stock policy');
    return undefined;
  }
  experimental.registerLoadBalancerType(NAME, Balancer, Config);
  return NAME;
}

module.exports = { registerPicker };
