"""One process for each gRPC library, and the backends that they call."""

import itertools
import json
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import grpc
from lab import BLOCK, PLANES, PORTOLAN, Lab
from pods import PORTS, TARGET_OFFSET, service

CALLERS = os.environ["CALLERS"]
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{CALLERS}/java/target/classes:{CALLERS}/java/lib/*"]
PACKAGED = ("go", "java", "node")
COMMANDS = {
    "go": [f"{CALLERS}/go/bin/caller"],
    "java": [*JAVA, "dev.portolan.interop.Caller"],
    "node": ["node", "--no-deprecation", f"{CALLERS}/node/caller.js"],
    "python": [sys.executable, f"{CALLERS}/python/caller.py"],
}


class Backend:
    def __init__(self, name, zone, address, weight, workers):
        self.name, self.zone, self.address, self.weight, self.ready = name, zone, address, weight, True
        self.connections, self.work, self.code = set(), lambda _: None, grpc.StatusCode.OK
        methods = {"Call": grpc.unary_unary_rpc_method_handler(self.answer)}
        handler = grpc.method_handlers_generic_handler("portolan.chaos.v1.Echo", methods)
        self.server = grpc.server(ThreadPoolExecutor(workers), [handler])
        self.server.add_insecure_port(f"{address}:{PORTS['grpc'] + TARGET_OFFSET}")
        self.server.start()

    def answer(self, _, context):
        agent = dict(context.invocation_metadata())["user-agent"]
        self.connections.add((agent, context.peer()))
        if (code := self.code) != grpc.StatusCode.OK:
            context.abort(code, "injected")
        self.work(agent)
        return bytes([10, len(self.name)]) + self.name.encode()

    def hold_first_calls(self):
        """Keeps the first call of each library open, until the returned event is set."""
        self.held, release = {}, threading.Event()
        self.work = lambda agent: self.held.setdefault(agent, mine := object()) is mine and release.wait(60)
        return release


class Caller:
    """Calls at `rate`, and records the finished calls."""

    def __init__(self, kind, program, target, bootstrap):
        self.kind, self.rate, self.open, self.calls = kind, 20, {}, []
        env = os.environ | {"GRPC_XDS_BOOTSTRAP_CONFIG": bootstrap, "GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS": "true"}
        command = [*program, "--target", f"xds:///{target}", "--rate", "0", "--timeout", "60"]
        self.process = subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.process.stdout.readline()
        self.stopped, self.threads = threading.Event(), [threading.Thread(target=it) for it in (self.send, self.receive)]
        for thread in self.threads:
            thread.start()

    def send(self):
        due = time.monotonic()
        for number in itertools.count():
            due += 1 / self.rate
            if self.stopped.wait(due - time.monotonic()):
                return
            self.open[str(number)] = time.monotonic()
            print(number, file=self.process.stdin, flush=True)

    def receive(self):
        for result in map(json.loads, self.process.stdout):
            sent = self.open.pop(result["id"])
            outcome = {"backend": result.get("backend"), "error": result.get("error")}
            self.calls.append(SimpleNamespace(sent=sent, took=time.monotonic() - sent, **outcome))

    def answers(self, since, until=float("inf")):
        return [call.error or call.backend for call in self.calls if since <= call.sent < until]

    def stop(self):
        self.stopped.set()
        self.threads[0].join()
        with self.process:
            self.process.kill()
            self.threads[1].join()


class Clients(Lab):
    commands = COMMANDS

    def setUp(self):
        super().setUp()
        self.write_topology({})
        for cluster in PLANES:
            self.start_plane(cluster)

    def backend(self, name, weight=1, zone="east-a", workers=8):
        self.pods.append(Backend(name, zone, f"{BLOCK}.{100 + len(self.pods)}", weight, workers))
        self.addCleanup(lambda server=self.pods[-1].server: server.stop(0).wait())
        return self.pods[-1]

    def publish(self, pods, name="cart", warmup=None):
        objects = service(f"{name}.shop", pods, ["grpc"])
        objects[0]["metadata"]["annotations"] = {"portolan.dev/warmup": warmup} if warmup else {}
        for endpoint, pod in zip(objects[1]["endpoints"], pods):
            endpoint["targetRef"] = {"kind": "Pod", "name": pod.name}
            metadata = {"name": pod.name, "namespace": "shop", "annotations": {"portolan.dev/weight": str(pod.weight)}}
            objects.append({"apiVersion": "v1", "kind": "Pod", "metadata": metadata})
        self.write(f"east/{name}.json", objects)

    def start(self, kinds=COMMANDS, name="cart", bootstrap=None):
        """Callers that have had an answer. By default they use mTLS."""
        self.until(lambda: self.assertIn(f"{name}.shop", self.portolan("services")))
        line = f"bootstrap grpc --topology topology.json --zone east-a --server {PLANES['east']}:7444"
        files = {"ca": "ca", "cert": "client", "key": "client-key"}
        flags = [*line.split(), *(f"--tls-{flag}={self.folder}/certs/{file}.pem" for flag, file in files.items())]
        callers = []
        for kind in kinds:
            text = bootstrap or self.output(PORTOLAN, *flags, f"--node-id={kind}")
            callers.append(Caller(kind, self.commands[kind], f"{name}.shop", text))
            self.addCleanup(callers[-1].stop)
        self.until(lambda: self.assertEqual([it.kind for it in callers if not it.calls], []))
        self.assert_no_failure(callers)
        return callers

    def assert_no_failure(self, callers):
        self.assertEqual({(it.kind, call.error) for it in callers for call in it.calls if call.error}, set())
