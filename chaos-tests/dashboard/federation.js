// Control planes on loopback, with relays in front of their peer ports that a test can cut.

import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { portolan } from './harness.js';

/** @import { Socket } from 'node:net' */
/** @import { Lab } from './harness.js' */

/** @typedef {{name: string, region: string, services: string[]}} Cluster It has one zone, `NAME-a`. */

const PORTS = { relay: 17442, peer: 17443, xds: 17444, plaintext: 17445, admin: 17480, metrics: 17481 };

export class Federation {
  #lab;
  #clusters;
  /** Each run has its own block of 127.0.0.0/8, and each cluster an address in it. */
  #block = `127.${randomInt(16, 240)}.${randomInt(1, 250)}`;
  /** @type {Set<Socket>} */
  #relayed = new Set();
  #partitioned = false;

  /**
   * @param {Lab} lab
   * @param {Cluster[]} clusters The first three are the Raft voters.
   */
  constructor(lab, clusters) {
    this.#lab = lab;
    this.#clusters = clusters;
  }

  /** Writes the topology and the certificates. */
  async prepare() {
    const regions = [...new Set(this.#clusters.map(({ region }) => region))].map((name) => {
      const members = this.#clusters.filter(({ region }) => region === name);
      const clusters = members.map((it) => {
        const controlPlane = { address: this.address(it.name, 'relay'), voter: this.#clusters.indexOf(it) < 3 };
        return { name: it.name, zones: [`${it.name}-a`], network: 'shared', controlPlane };
      });
      return { name, zones: clusters.flatMap(({ zones }) => zones), clusters };
    });
    const topology = { apiVersion: 'portolan.dev/v1alpha1', kind: 'Topology', metadata: { name: 'test' }, spec: { regions } };
    writeFileSync(this.path('topology.json'), JSON.stringify(topology));
    await portolan('certs', 'dev', this.path('certs'), '--topology', this.path('topology.json'));
    return this;
  }

  /** @param {string} name */
  path(name) {
    return join(this.#lab.folder, name);
  }

  /**
   * @param {string} cluster
   * @param {keyof typeof PORTS} port
   */
  address(cluster, port = 'admin') {
    return `${this.#block}.${this.#clusters.findIndex(({ name }) => name === cluster) + 1}:${PORTS[port]}`;
  }

  /**
   * Starts a cluster's control plane, and waits until it is ready.
   * @param {string} name
   * @param {string[]} flags
   */
  async start(name, ...flags) {
    const [host] = this.address(name).split(':');
    const manifests = this.path(`manifests-${name}`);
    mkdirSync(manifests);
    this.#clusters.find((it) => it.name === name)?.services.forEach((service) => {
      writeFileSync(join(manifests, `${service}.yaml`), manifest(service, `${name}-a`, host));
    });
    this.#relay(host);
    const options = {
      topology: this.path('topology.json'),
      cluster: name,
      source: `files:${manifests}`,
      'data-dir': this.path(`data-${name}`),
      'tls-ca': this.path('certs/ca.pem'),
      'tls-cert': this.path(`certs/${name}.pem`),
      'tls-key': this.path(`certs/${name}-key.pem`),
      'peer-addr': this.address(name, 'peer'),
      'xds-addr': this.address(name, 'xds'),
      'xds-plaintext-addr': this.address(name, 'plaintext'),
      'xds-plaintext-from': '127.0.0.0/8',
      'admin-addr': this.address(name),
      'metrics-addr': this.address(name, 'metrics'),
    };
    const plane = this.#lab.start(['portolan', 'serve', ...Object.entries(options).flatMap(([flag, value]) => [`--${flag}`, value]), ...flags]);
    await plane.prints(/\bready\b/);
    return plane;
  }

  /** @param {boolean} partitioned Whether all control planes are cut off from each other. */
  partition(partitioned) {
    this.#partitioned = partitioned;
    if (partitioned) for (const socket of this.#relayed) socket.destroy();
  }

  /** @param {string} host */
  #relay(host) {
    const relay = createServer((socket) => {
      if (this.#partitioned) return void socket.destroy();
      const peer = connect(PORTS.peer, host);
      for (const [from, to] of [[socket, peer], [peer, socket]]) {
        this.#relayed.add(from);
        from.setNoDelay().on('error', () => to.destroy()).on('close', () => this.#relayed.delete(from)).pipe(to);
      }
    }).listen(PORTS.relay, host);
    this.#lab.defer(() => {
      this.partition(true);
      relay.close();
    });
  }

  /**
   * Connects an xDS client that NACKs its first listener.
   * @param {string} cluster
   * @param {{id: string, service: string, reason: string}} client
   */
  async nack(cluster, { id, service, reason }) {
    const session = connectHttp2(`http://${this.address(cluster, 'plaintext')}`);
    this.#lab.defer(() => session.destroy());
    const stream = session.request({
      ':method': 'POST',
      ':path': '/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources',
      'content-type': 'application/grpc',
      te: 'trailers',
    });
    // A DiscoveryRequest has the node in field 2, names in 3, the type in 4, the nonce in 5 and an error in 6.
    const send = (/** @type {Buffer[]} */ ...fields) => {
      const message = Buffer.concat([field(3, service), field(4, 'type.googleapis.com/envoy.config.listener.v3.Listener'), ...fields]);
      const header = Buffer.alloc(5);
      header.writeUInt32BE(message.length, 1);
      stream.write(Buffer.concat([header, message]));
    };
    send(field(2, Buffer.concat([field(1, id), field(2, cluster), field(4, field(2, `${cluster}-a`)), field(6, id)])));
    let response = Buffer.alloc(0);
    while (response.length < 5 || response.length < 5 + response.readUInt32BE(1)) {
      response = Buffer.concat([response, ...(await once(stream, 'data'))]);
    }
    send(field(5, read(response.subarray(5), 5)), field(6, field(2, reason)));
  }
}

/**
 * A Service with one endpoint.
 * @param {string} service
 * @param {string} zone
 * @param {string} address
 */
function manifest(service, zone, address) {
  const [name, namespace] = service.split('.');
  const ports = [{ name: 'grpc', port: PORTS.metrics }];
  return [
    { apiVersion: 'v1', kind: 'Service', metadata: { name, namespace }, spec: { ports } },
    {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name, namespace, labels: { 'kubernetes.io/service-name': name } },
      addressType: 'IPv4',
      ports,
      endpoints: [{ addresses: [address], zone, conditions: { ready: true } }],
    },
  ].map((object) => JSON.stringify(object)).join('\n---\n');
}

/**
 * A length-delimited protobuf field of less than 16 KiB.
 * @param {number} number
 * @param {string | Buffer} value
 */
function field(number, value) {
  const bytes = Buffer.from(value);
  return Buffer.concat([Buffer.from([(number << 3) | 2, (bytes.length & 0x7f) | 0x80, bytes.length >> 7]), bytes]);
}

/**
 * The value of a field, in a message that has only length-delimited fields.
 * @param {Buffer} message
 * @param {number} number
 * @returns {Buffer}
 */
function read(message, number) {
  const [start, length] = message[1] < 0x80 ? [2, message[1]] : [3, (message[1] & 0x7f) | (message[2] << 7)];
  return message.readUInt8(0) >> 3 === number ? message.subarray(start, start + length) : read(message.subarray(start + length), number);
}
