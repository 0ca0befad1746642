"""The clusters east and west on separate networks, as processes on a block of loopback addresses."""

import contextlib
import json
import os
import queue
import random
import re
import shutil
import subprocess
import tempfile
import threading
import time
import unittest
from collections import Counter
from pathlib import Path

import grpc
from lease import LeaseServer
from pods import OPTIONS, Pod

PORTOLAN = os.environ["PORTOLAN"]
BLOCK = f"127.{random.randrange(16, 240)}.{random.randrange(250)}"
PLANES = {"east": f"{BLOCK}.1", "west": f"{BLOCK}.2"}
ZONES = ("east-a", "east-b", "west-a", "west-b")
ENVOYS = {zone: f"{BLOCK}.{10 + index}" for index, zone in enumerate(ZONES)}
PROXY = f"{ENVOYS['east-a']}:3128"


class Lab(unittest.TestCase):
    def setUp(self):
        self.folder = Path(tempfile.mkdtemp(prefix="portolan-gateways-"))
        self.addCleanup(shutil.rmtree, self.folder)
        self.processes, self.pods = {}, []
        self.write_topology({name: [f"{ENVOYS[f'{name}-{zone}']}:15443" for zone in "ab"] for name in PLANES})
        self.issue("certs")
        self.certificate = self.self_signed("app", "DNS:cart.shop,DNS:*.example.com,URI:spiffe://lab/cart")
        for cluster in PLANES:
            (self.folder / cluster).mkdir()

    def write_topology(self, gateways, network=None):
        regions = []
        for name, host in PLANES.items():
            plane = {"address": host, "voter": name == "east"}
            cluster = {"name": name, "network": network or name, "gateways": gateways.get(name, []), "controlPlane": plane}
            regions.append({"name": name, "zones": [f"{name}-a", f"{name}-b"], "clusters": [cluster]})
        header = {"apiVersion": "portolan.dev/v1alpha1", "kind": "Topology", "metadata": {"name": "lab"}}
        self.write("topology.json", header | {"spec": {"regions": regions}})

    def write(self, name, content):
        if isinstance(content, list):
            content = {"apiVersion": "v1", "kind": "List", "items": content}
        (self.folder / "next").write_text(json.dumps(content))
        (self.folder / "next").rename(self.folder / name)

    def issue(self, folder, topology="topology.json"):
        self.output(PORTOLAN, "certs", "dev", folder, "--topology", topology, "--network-gateways")

    def self_signed(self, name, alt_names):
        line = f"openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN={name}"
        self.output(*f"{line} -out {name}.crt -keyout {name}.key -addext subjectAltName={alt_names}".split())
        return self.folder / f"{name}.crt", self.folder / f"{name}.key"

    def output(self, *command, check=True, **environment):
        options = {"cwd": self.folder, "env": os.environ | environment, "text": True, "timeout": 90}
        done = subprocess.run(command, capture_output=True, check=False, **options)
        self.assertFalse(check and done.returncode, f"{command}: {done.stdout}{done.stderr}")
        return done.stdout if check else done.stdout + done.stderr

    def portolan(self, line, cluster="east", check=True):
        return self.output(PORTOLAN, *line.split(), "--address", f"{PLANES[cluster]}:7480", check=check)

    def policy(self, name="cart", **spec):
        metadata = {"name": name, "namespace": "shop"}
        header = {"apiVersion": "portolan.dev/v1alpha1", "kind": "TrafficPolicy", "metadata": metadata}
        self.write("policy.json", header | {"spec": spec | {"targetRefs": [{"kind": "Service", "name": name}]}})
        self.until(lambda: self.portolan("policy apply -f policy.json"))

    def curl(self, *arguments):
        """The status and the body."""
        text = self.output("curl", "--silent", "--max-time", "5", "--write-out", "%{http_code}", *arguments, check=False)
        return int(text[-3:]), text[:-3]

    def fetch(self, *arguments):
        """What a pod answers."""
        status, body = self.curl(*arguments)
        self.assertEqual(status, 200, body)
        return json.loads(body)

    def spawn(self, name, *command):
        with (self.folder / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)
        self.addCleanup(self.kill, name)

    def kill(self, name):
        self.processes[name].kill()
        self.processes[name].wait()

    def start_plane(self, cluster, *more, program=PORTOLAN, host=None):
        name, host = (cluster, PLANES[cluster]) if host is None else (f"{cluster}-second", host)
        ports = {"peer": 7443, "xds": 7444, "xds-plaintext": 7445, "admin": 7480, "metrics": 7481}
        flags = [f"--{flag}-addr={host}:{port}" for flag, port in ports.items()]
        flags += [f"--tls-cert=certs/{cluster}.pem", f"--tls-key=certs/{cluster}-key.pem", "--tls-ca=certs/ca.pem"]
        flags += [f"--cluster={cluster}", f"--data-dir=data-{name}", f"--source=files:{cluster}"]
        self.spawn(name, program, "serve", "--topology=topology.json", "--xds-plaintext-from=127.0.0.0/8", *flags, *more)
        self.until(lambda: self.assertEqual(self.curl(f"{host}:7481/readyz")[0], 200))

    def start_replicas(self, cluster):
        """Two of them. Envoys and clients use the first, and the second is the publisher."""
        lease, second = LeaseServer(PLANES[cluster]), f"{BLOCK}.3"
        self.addCleanup(lease.stop)
        self.write("kubeconfig", lease.kubeconfig())
        flags = (f"--nodes=first={PLANES[cluster]}:7443,second={second}:7443", "--publisher-lease=publisher", "--kubeconfig=kubeconfig")
        self.start_plane(cluster, "--node=second", *flags, host=second)
        self.until(lambda: self.assertTrue(lease.lease))
        self.start_plane(cluster, "--node=first", *flags)

    def start_envoy(self, zone, identity, *flags):
        flags += (f"--zone={zone}", f"--node-id={zone}", f"--admin-listen={ENVOYS[zone]}:9901")
        flags += (f"--tls-cert=certs/{identity}.pem", f"--tls-key=certs/{identity}-key.pem", "--tls-ca=certs/ca.pem")
        flags += ("--topology=topology.json", f"--server={PLANES[zone[:4]]}:7444", f"--sds-file={zone}-sds.json")
        self.write(f"{zone}.json", json.loads(self.output(PORTOLAN, "bootstrap", "envoy", *flags)))
        options = ("--concurrency", "1", "--disable-hot-restart", "--drain-time-s", "20", "-l", "warning")
        self.spawn(zone, "envoy", "-c", f"{zone}.json", *options)

    def start_gateway(self, zone, *flags):
        self.start_envoy(zone, f"{zone[:4]}.gateway", f"--network-gateway={ENVOYS[zone]}", *flags)

    def start_all(self, *flags, zones=ZONES):
        for cluster in PLANES:
            self.start_plane(cluster)
        for zone in zones:
            self.start_gateway(zone, *flags)
        for zone in zones:
            url = f"{ENVOYS[zone]}:15021/clusters/{'west' if 'east' in zone else 'east'}"
            self.until(lambda url=url: self.assertEqual(self.curl(url), (200, "ok")))
        self.until(lambda: self.assertNotIn("network_unreachable", self.portolan("status -o json")))

    def pod(self, zone, name=None):
        self.pods.append(Pod(name or zone, zone, f"{BLOCK}.{100 + len(self.pods)}", self.certificate))
        self.addCleanup(self.pods[-1].stop)
        return self.pods[-1]

    def dial(self, target, tls=False, zone="east-a", options=()):
        """A client with connections of its own."""
        server = {"server_uri": f"{PLANES[zone[:4]]}:7445", "channel_creds": [{"type": "insecure"}]}
        node = {"id": os.urandom(4).hex(), "locality": {"zone": zone}, "metadata": {"portolan.dev/namespace": "shop"}}
        bootstrap = ("grpc.TEST_ONLY_DO_NOT_USE_IN_PROD.xds_bootstrap_config", json.dumps({"xds_servers": [server], "node": node}))
        options = [*OPTIONS, *options, bootstrap, ("grpc.use_local_subchannel_pool", 1)]
        if tls:
            channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(self.certificate[0].read_bytes()), options)
        else:
            channel = grpc.insecure_channel(target, options)
        self.addCleanup(channel.close)
        return channel

    def callers(self, name="cart.shop", options=()):
        """By path, a client that has reached a service of west."""
        found = {
            "direct": self.dial(f"xds:///{name}", zone="west-a", options=options),
            "gateways": self.dial(f"xds:///{name}", options=options),
            "proxy": self.dial(PROXY, options=[*options, ("grpc.default_authority", f"{name}:8080")]),
        }
        for channel in found.values():
            self.until(lambda channel=channel: self.assertTrue(all(":grpc" in it for it in calls(channel, 10))))
        return found

    def everywhere(self, expected, observe, name="cart.shop"):
        """Asserts that the caller of each path observes the same."""
        found = {path: observe(channel) for path, channel in self.callers(name).items()}
        self.assertEqual(found, dict.fromkeys(found, expected))

    def metric(self, url, pattern):
        """The sum of the matching series."""
        return sum(float(line.split()[-1]) for line in self.curl(url)[1].splitlines() if re.match(pattern, line))

    def until(self, check, seconds=40):
        """Repeats `check` until its assertions hold, and returns its result."""
        deadline = time.monotonic() + seconds
        while True:
            try:
                return check()
            except AssertionError as error:
                if time.monotonic() > deadline:
                    logs = (f"\n--- {log.name}\n{log.read_text()[-1500:]}" for log in sorted(self.folder.glob("*.log")))
                    self.fail(f"{error}{''.join(logs)}")
            time.sleep(0.1)

    def expect(self, channel, *answers):
        """Waits until exactly these answer."""
        self.until(lambda: self.assertEqual(set(calls(channel)), set(answers)))

    @contextlib.contextmanager
    def no_failed_call(self, channel):
        answers, done = Counter(), threading.Event()

        def load():
            while not done.wait(0.01):
                answers.update([call(channel)])

        thread = threading.Thread(target=load)
        thread.start()
        try:
            yield answers
        finally:
            done.set()
            thread.join()
        self.assertTrue(answers and all(answer.endswith(":grpc") for answer in answers), answers)


class Stream:
    """An open call in both directions."""

    def __init__(self, channel):
        self.requests = queue.Queue()
        self.call = channel.stream_stream("/Echo/Stream")(iter(self.requests.get, None))
        self.call.add_done_callback(lambda _: self.requests.put(None))
        self.pod = self.answer()

    def answer(self):
        self.requests.put(b"")
        try:
            return next(self.call).decode()
        except grpc.RpcError as error:
            return error.code().name

    def works(self):
        return ":" in self.pod and self.answer() == self.pod


def begin(channel, timeout=10, body=b"", **metadata):
    return channel.unary_unary("/Echo/Call").future(body, timeout=timeout, metadata=[(k, str(v)) for k, v in metadata.items()])


def codes(futures):
    return {it.code().name for it in list(futures)}


def call(channel, **metadata):
    """`POD:PORT`, or the name of the error."""
    try:
        return channel.unary_unary("/Echo/Call")(b"", timeout=5, metadata=list(metadata.items())).decode()
    except grpc.RpcError as error:
        return error.code().name


def calls(channel, count=40, **metadata):
    return Counter(call(channel, **metadata) for _ in range(count))
