// grpc-js-xds has no options for its channel to the control plane, so this replaces some private exports.
'use strict';

const fs = require('node:fs');
const net = require('node:net');
const grpc = require('@grpc/grpc-js');
const { registerPicker } = require('./balancer');

/**
 * @typedef {{type: string, config?: Record<string, string>}} Credentials
 * @typedef {{server_uri: string, channel_creds?: Credentials[], call_creds?: Credentials[], server_features?: string[]}} Server
 * @typedef {{xds_servers?: Server[], authorities?: Record<string, {xds_servers?: Server[]}>, node?: object}} Bootstrap
 * @typedef {{credentials?: grpc.ChannelCredentials, options: grpc.ChannelOptions}} Override
 */

const SUPPORTED = '1.14.';
const KEEPALIVE = { 'grpc.keepalive_time_ms': 2000, 'grpc.keepalive_timeout_ms': 3000 };

let isRegistered = false;

/** @returns {void} */
function checkLibraries() {
  for (const name of ['@grpc/grpc-js', '@grpc/grpc-js-xds']) {
    const { version } = require(`${name}/package.json`);
    if (!version.startsWith(SUPPORTED)) throw new Error(`@portolan/grpc needs ${name} ${SUPPORTED}x, but found ${version}`);
  }
  if (require.resolve('@grpc/grpc-js', { paths: [require.resolve('@grpc/grpc-js-xds')] }) !== require.resolve('@grpc/grpc-js')) {
    throw new Error('@portolan/grpc found two copies of @grpc/grpc-js; run npm dedupe');
  }
}

/** @returns {Bootstrap | undefined} */
function readBootstrap() {
  const { GRPC_XDS_BOOTSTRAP: file, GRPC_XDS_BOOTSTRAP_CONFIG: text } = process.env;
  try {
    if (file) return JSON.parse(fs.readFileSync(file, 'utf8'));
    return text ? JSON.parse(text) : undefined;
  } catch (cause) {
    throw new Error(`cannot read the xDS bootstrap in ${file || 'GRPC_XDS_BOOTSTRAP_CONFIG'}: ${cause}`, { cause });
  }
}

/**
 * Reads the file for each stream, because the kubelet replaces it.
 * @param {string} file
 * @returns {grpc.CallCredentials}
 */
function token(file) {
  return grpc.credentials.createFromMetadataGenerator((_, done) => {
    const read = async () => {
      const metadata = new grpc.Metadata();
      metadata.set('authorization', `Bearer ${(await fs.promises.readFile(file, 'utf8')).trim()}`);
      return metadata;
    };
    read().then((metadata) => done(null, metadata), done);
  });
}

/**
 * grpc-js sends any host as the TLS server name, and Node.js refuses an IP address there. Without a server name, Node.js
 * verifies the certificate against the host.
 * @param {grpc.ChannelCredentials} credentials
 * @returns {void}
 */
function allowIpAddresses(credentials) {
  const stock = credentials._createSecureConnector.bind(credentials);
  credentials._createSecureConnector = (...args) => {
    const connector = stock(...args);
    const options = Reflect.get(connector, 'connectionOptions');
    if (net.isIP(options.servername)) delete options.servername;
    return connector;
  };
}

/**
 * @param {Server} server
 * @returns {grpc.ChannelCredentials | undefined} nothing if the server's first known credentials are not `tls`
 */
function tls(server) {
  const chosen = server.channel_creds?.find(({ type }) => ['tls', 'insecure', 'google_default'].includes(type));
  if (chosen?.type !== 'tls') return undefined;
  const files = ['ca_certificate_file', 'private_key_file', 'certificate_file'].map((key) => chosen.config?.[key]);
  const credentials = grpc.credentials.createSsl(...files.map((file) => (file ? fs.readFileSync(file) : null)));
  allowIpAddresses(credentials);
  const file = server.call_creds?.find(({ type }) => type === 'jwt_token_file')?.config?.jwt_token_file;
  return file ? credentials.compose(token(file)) : credentials;
}

/**
 * Tells the control plane, on each stream of `channel`, that the load balancing policy is registered.
 * @param {grpc.Channel} channel
 * @param {string} policy
 * @returns {void}
 */
function advertise(channel, policy) {
  const createCall = channel.createCall.bind(channel);
  channel.createCall = (...args) => {
    const call = createCall(...args);
    const start = call.start.bind(call);
    call.start = (metadata, listener) => {
      metadata.set('portolan-lb-policies', policy);
      start(metadata, listener);
    };
    return call;
  };
}

/**
 * @param {Bootstrap} bootstrap
 * @param {string | undefined} policy
 * @returns {void}
 */
function install(bootstrap, policy) {
  /** @type {Map<string, Override>} */
  const overrides = new Map();
  for (const server of [bootstrap, ...Object.values(bootstrap.authorities ?? {})].flatMap((it) => it.xds_servers ?? [])) {
    const credentials = tls(server);
    overrides.set(server.server_uri, { credentials, options: server.server_features?.includes('portolan_accepts_pings') ? KEEPALIVE : {} });
    // The library rejects `tls`. The channel gets the real credentials below.
    if (credentials) server.channel_creds = [{ type: 'insecure' }];
  }
  const loader = require('@grpc/grpc-js-xds/build/src/xds-bootstrap');
  const info = loader.validateBootstrapConfig({ ...bootstrap, node: { locality: {}, ...bootstrap.node } });
  Object.assign(loader, { loadBootstrapInfo: () => info });

  const channel = require('@grpc/grpc-js/build/src/channel');
  const ChannelImplementation = new Proxy(channel.ChannelImplementation, {
    construct(stock, [target, credentials, options], subclass) {
      const ours = overrides.get(target);
      const chosen = ours ? [ours.credentials ?? credentials, { ...options, ...ours.options }] : [credentials, options];
      const created = Reflect.construct(stock, [target, ...chosen], subclass);
      if (ours && policy) advertise(created, policy);
      return created;
    },
  });
  Object.assign(channel, { ChannelImplementation });
  if (grpc.Channel !== ChannelImplementation) throw new Error('@portolan/grpc cannot configure @grpc/grpc-js; do not bundle it');
}

/**
 * grpc-js looks up connections by options that include its current routes, so each xDS update would replace all of them.
 * @returns {void}
 */
function reuseConnections() {
  const pool = require('@grpc/grpc-js/build/src/subchannel-pool').SubchannelPool.prototype;
  const stock = pool.getOrCreateSubchannel;
  pool.getOrCreateSubchannel = function (target, address, options, credentials) {
    const stable = { ...options };
    delete stable[grpc.experimental.CHANNEL_ARGS_CONFIG_SELECTOR_KEY];
    return stock.call(this, target, address, stable, credentials);
  };
}

/** @returns {void} */
function register() {
  if (isRegistered) return;
  checkLibraries();
  const bootstrap = readBootstrap();
  if (bootstrap) install(bootstrap, registerPicker());
  reuseConnections();
  require('@grpc/grpc-js-xds').register();
  isRegistered = true;
}

exports.register = register;
