#!/usr/bin/env python3
"""Records the compatibility fixtures from a release's programs. See README.md."""

import contextlib
import json
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

VERSION, BINARY = sys.argv[1], str(Path(sys.argv[2]).resolve())
OUTPUT = Path(__file__).resolve().parent / VERSION
IS_FIRST_RELEASE = VERSION == "0.1.0"
HAS_NETWORK_GATEWAY = VERSION not in ("0.1.0", "0.1.1")
ENV = {"USER": "operator"}
DRAIN = '{"scope": {"zone": "e2"}, "reason": "maintenance", "over": "1s"}'
LOCAL_DRAIN = '{"scope": {"region": "west"}, "services": ["s1.shop"], "percent": 50, "reason": "incident"}'
EMPTY_BACKUP = json.dumps({
    "apiVersion": "portolan.dev/v1alpha1", "kind": "PolicyBackup", "cluster": "east-a", "takenAt": "2026-01-01T00:00:00Z",
    "consistent": True, "policy": {"set": {"revision": 0, "objects": {}}, "history": []},
})

GATEWAY = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, namespace: shop}
spec: {gatewayClassName: portolan, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: missing, namespace: shop}
spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: missing, port: 80}]}]}
"""

ROUTE = """
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: b, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: b}]
  rules:
  - matches: [{path: {type: RegularExpression, value: "/next.*"}}]
    backendRefs: [{name: next, port: 8080}]
"""


def policy(name: str, timeout_ms: int, **more: str) -> str:
    target = {"group": "", "kind": "Service", "name": name}
    return json.dumps({
        "apiVersion": "portolan.dev/v1alpha1",
        "kind": "TrafficPolicy",
        "metadata": {"name": name, "namespace": "shop"},
        "spec": {"targetRefs": [target], "timeout": f"{timeout_ms}ms", **more},
    })


REQUESTS = [
    *[("GET", f"/api/v1/{path}", "") for path in [
        "status", "clients", "services", "endpoints/a.shop?from=e1", "loads/a.shop",
        "explain/a.shop?from=e1&cluster=east-a", "explain/cluster/west-a", "explain/missing.shop?from=e1",
        "policies", "policies?kind=Drain&consistent=true", "policies?namespace=shop",
        "policies/TrafficPolicy/shop/a?consistent=true", "history", "history?key=Drain/zone-e2", "voters",
    ]],
    ("POST", "/api/v1/policies?dryRun=true&expectRevision=0&file=new.json", policy("new", 1)),
    ("PUT", "/api/v1/policies?dryRun=true", policy("new", 1)),
    ("PUT", "/api/v1/policies?expectRevision=0", policy("a", 1)),
    ("PUT", "/api/v1/policies", "kind: ["),
    ("DELETE", "/api/v1/policies/TrafficPolicy/shop/a?dryRun=true", ""),
    ("POST", "/api/v1/drains?dryRun=true", DRAIN),
    ("DELETE", "/api/v1/drains/zone=e2?dryRun=true", ""),
    ("POST", "/api/v1/voters", ""),
]
if not IS_FIRST_RELEASE:
    REQUESTS += [
        *[("GET", f"/api/v1/{path}", "") for path in [
            "events", "events?service=a.shop&limit=5", "overrides", "backup", "backup?replaced=true", "security", "drill",
            "what-if?lose=zone%3De1", "dashboard/overview", "dashboard/measured", "dashboard/planned", "dashboard/services",
            "dashboard/clients", "dashboard/explain/a.shop?from=e1",
        ]],
        ("POST", "/api/v1/what-if", json.dumps({"policy": {"file": "a.json", "text": policy("a", 1)}})),
        ("POST", "/api/v1/drill?dryRun=true", '{"scope": {"zone": "w1"}, "restoreOver": "1s", "lease": "30s", "force": true}'),
        ("PUT", "/api/v1/drill/1", '{"percent": 10, "over": "1s", "lease": "30s"}'),
        ("DELETE", "/api/v1/drill/1", ""),
        ("POST", "/api/v1/overrides/drains?dryRun=true&duration=1h", LOCAL_DRAIN),
        ("DELETE", "/api/v1/overrides/drains/region=west?dryRun=true&services=s1.shop", ""),
        ("POST", "/api/v1/overrides/suspensions/path-health?dryRun=true", ""),
        ("DELETE", "/api/v1/overrides/suspensions/capacity-estimate?dryRun=true", ""),
        ("POST", "/api/v1/restore?dryRun=true&file=empty.json", EMPTY_BACKUP),
        ("POST", "/api/v1/recover?dryRun=true", ""),
        ("GET", "/", ""),
    ]
REQUESTS += [("GET", path, "") for path in ["/livez", "/readyz", "/metrics"]]


def commands(program: Path, path: list[str]) -> Iterator[dict[str, Any]]:
    """A command and its subcommands, as `--help` lists them."""
    text = subprocess.check_output([program.name, *path, "--help"], executable=program, env=ENV, text=True)
    listed = re.findall(r"^Commands[^\n]*:\n(.*?\n)\n", text, re.MULTILINE | re.DOTALL)
    flags = {}
    for block in re.split(r"\n(?= {2,6}--?[a-zA-Z])", text)[1:]:
        block = " ".join(block.split())
        name = re.match(r"(-\w, )?--[\w-]+", block)
        assert name
        inline = [v for values in re.findall(r"\[possible values: (.*?)\]", block) for v in values.split(", ")]
        values = inline + re.findall(r" - ([\w-]+)", block.partition("Possible values:")[2])
        flags[name[0]] = re.findall(r"\[(?:env|default): \S+\]", block) + values
    usage = re.search(r"^Usage: (.*)", text, re.MULTILINE)
    assert usage
    yield {"path": path, "usage": usage[1], "flags": flags}
    for command in re.findall(r"^  ([\w-]+)", "".join(listed), re.MULTILINE):
        if command != "help":
            yield from commands(program, [*path, command])


def keys(value: Any, path: str = "") -> set[str]:
    """The path of every key. The items of an array share one path."""
    if isinstance(value, list):
        return {key for item in value for key in keys(item, f"{path}[]")}
    if isinstance(value, dict):
        return {key for name, item in value.items() for key in {f"{path}/{name}"} | keys(item, f"{path}/{name}")}
    return set()


def call(admin: str, method: str, path: str, body: str = "") -> tuple[int, str]:
    headers = {"x-portolan-user": "operator"}
    request = urllib.request.Request(f"http://{admin}{path}", body.encode() or None, headers, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.2)


def field(number: int, content: bytes) -> bytes:
    """A protobuf field of under 128 bytes."""
    return bytes([number << 3 | 2, len(content)]) + content


def frame(kind: int, flags: int, stream: int, content: bytes) -> bytes:
    return len(content).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + content


def send(client: socket.socket, message: bytes) -> None:
    client.sendall(frame(0, 0, 1, b"\0" + len(message).to_bytes(4, "big") + message))


NODE = field(1, b"test") + field(4, field(2, b"e1"))


def open_stream(address: str, method: bytes, first: bytes) -> socket.socket:
    """Starts a gRPC stream over plaintext HTTP/2, and reads nothing."""
    headers = {
        b":method": b"POST", b":scheme": b"http", b":authority": b"portolan", b":path": method,
        b"content-type": b"application/grpc",
    }
    block = b"".join(bytes([0, len(name)]) + name + bytes([len(value)]) + value for name, value in headers.items())
    host, port = address.split(":")
    client = socket.create_connection((host, int(port)))
    client.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"") + frame(1, 4, 1, block))
    send(client, first)
    return client


def subscribe(address: str) -> socket.socket:
    """Subscribes to the endpoints of a.shop from zone e1."""
    request = field(2, NODE) + field(3, b"a.shop:8080")
    request += field(4, b"type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment")
    method = b"/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources"
    return open_stream(address, method, request)


def report_load(client: socket.socket) -> None:
    """Reports one second in which 100 calls to e1 failed, and 100 to west succeeded."""
    def calls(locality: tuple[bytes, bytes, bytes], failed: bool) -> bytes:
        name = b"".join(field(number, part) for number, part in enumerate(locality, 1))
        return field(2, field(1, name) + bytes([(4 if failed else 2) << 3, 100, 8 << 3, 100]))

    stats = calls((b"east", b"e1", b"east-a"), True) + calls((b"west", b"w1", b"west-a"), False)
    time.sleep(1)
    send(client, field(2, field(1, b"a.shop:8080") + stats + field(4, bytes([1 << 3, 1]))))


def manifest(folder: Path, port: int, endpoints: dict[str, str], name: str = "a") -> None:
    folder.mkdir(exist_ok=True)
    listed = [{"addresses": [address], "zone": zone} for address, zone in endpoints.items()]
    (folder / f"{name}.yaml").write_text(f"""
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: shop}}
spec: {{ports: [{{port: 8080, name: grpc}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}-1, namespace: shop, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
ports: [{{port: {port}, name: grpc}}]
endpoints: {json.dumps(listed)}
""")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextlib.contextmanager
def serve(work: Path, cluster: str, data: str, peer: int, *more: str) -> Iterator[dict[str, str]]:
    """A running control plane and its addresses. It is stopped with SIGTERM."""
    flags = {
        "topology": "topology.yaml", "cluster": cluster, "data-dir": data, "source": f"files:{cluster}",
        "tls-cert": f"certs/{cluster}.pem", "tls-key": f"certs/{cluster}-key.pem", "tls-ca": "certs/ca.pem",
        "peer-addr": f"127.0.0.1:{peer}", "xds-plaintext-from": "127.0.0.0/8",
        **{f"{port}-addr": "127.0.0.1:0" for port in ["xds", "xds-plaintext", "admin", "metrics"]},
    }
    arguments = [BINARY, "serve", *[f"--{flag}={value}" for flag, value in flags.items()], *more]
    with subprocess.Popen(arguments, cwd=work, env=ENV, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout and process.stdout.readline().startswith(b"ready")
            yield json.loads((work / data / "addresses.json").read_text())
        finally:
            process.terminate()


def write_policy(admin: str) -> None:
    """More than 1,000 entries, so that Raft takes a snapshot, and a drain and a deletion after it."""
    until(lambda: call(admin, "POST", "/api/v1/policies", policy("a", 60_000))[0] == 200)
    for number in range(1, 1_020):
        assert call(admin, "POST", "/api/v1/policies", policy(f"p{number % 5}", number))[0] == 200
    assert call(admin, "POST", "/api/v1/drains", DRAIN)[0] == 200
    assert call(admin, "DELETE", "/api/v1/policies/TrafficPolicy/shop/p0")[0] == 200


def write_later_formats(work: Path, backend: int, voter: dict[str, str]) -> None:
    """What the first release lacks: a policy extension, overrides, a journal of west-a's state, and a failing path."""
    admin = voter["admin"]
    assert call(admin, "POST", "/api/v1/policies", policy("s1", 1, pathHealth="Observe"))[0] == 200
    assert call(admin, "POST", "/api/v1/overrides/drains?duration=168h", LOCAL_DRAIN)[0] == 200
    assert call(admin, "POST", "/api/v1/overrides/suspensions/capacity-estimate?duration=168h")[0] == 200
    method = b"/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats"
    # A change is sometimes written with the whole record, which leaves no journal.
    for name in ["s1", "s2", "s3"]:
        manifest(work / "west-a", backend, {"127.0.0.1": "w1", "127.0.0.3": "w1"}, name)
        # A subscriber that answers no pings is soon disconnected.
        with subscribe(voter["xdsPlaintext"]), open_stream(voter["xdsPlaintext"], method, field(1, NODE)) as client:
            for _ in range(12):
                report_load(client)
            assert '"degraded"' in call(admin, "GET", "/api/v1/status")[1]
        if list((work / "voter/records/changes/facts").glob("west-a/*")):
            return
    raise AssertionError("no journal was written")


def record(work: Path, backend: int, api_server: int) -> None:
    east, replica, west = free_port(), free_port(), free_port()
    topology = f"""apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {{name: test}}
spec:
  regions:
  - {{name: east, zones: [e1, e2], clusters: [{{name: east-a, controlPlane: {{address: '127.0.0.1:{east}', voter: true}}}}]}}
  - {{name: west, zones: [w1], clusters: [{{name: west-a, controlPlane: {{address: '127.0.0.1:{west}'}}}}]}}
  failover: {{east: [{{region: west, weight: 1}}], west: [{{region: east, weight: 1}}]}}
"""
    (work / "topology.yaml").write_text(topology)
    subprocess.run([BINARY, "certs", "dev", "certs", "--topology=topology.yaml"], cwd=work, env=ENV, check=True)
    manifest(work / "east-a", backend, {"127.0.0.1": "e1", "127.0.0.2": "e2"})
    manifest(work / "west-a", backend, {"127.0.0.1": "w1", "127.0.0.3": "w1"})
    (work / "east-a/gateway.yaml").write_text(GATEWAY)
    # Only a large record has a journal.
    for number in range(0 if IS_FIRST_RELEASE else 400):
        manifest(work / "west-a", backend, {"127.0.0.1": "w1"}, f"s{number}")

    with (
        serve(work, "west-a", "learner", west) as learner,
        serve(work, "east-a", "voter", east) as voter,
        subscribe(voter["xdsPlaintext"]),
    ):
        write_policy(voter["admin"])
        time.sleep(12)  # Records are written at most every 10 s.
        if not IS_FIRST_RELEASE:
            write_later_formats(work, backend, voter)
        history = call(voter["admin"], "GET", "/api/v1/history")
        until(lambda: call(learner["admin"], "GET", "/api/v1/history") == history)
        until(lambda: '"Complete"' in call(voter["admin"], "GET", "/api/v1/policies/Drain/zone-e2")[1])

    # A second replica keeps a copy of policy. It needs no publisher for that, so the API server need not answer.
    (work / "kubeconfig").write_text(json.dumps({
        "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
        "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{api_server}"}}],
    }))
    nodes = [f"--nodes=portolan-0=127.0.0.1:{east},portolan-1=127.0.0.1:{replica}"]
    nodes += ["--publisher-lease=portolan", "--kubeconfig=kubeconfig"]
    shutil.copytree(work / "voter", work / "first")
    with (
        serve(work, "east-a", "first", east, *nodes),
        serve(work, "east-a", "replica", replica, "--node=portolan-1", *nodes) as second,
    ):
        until(lambda: call(second["admin"], "GET", "/api/v1/history") == history)

    # The answers of the released binary when it restarts from the voter's directory while west-a is down.
    shutil.copytree(work / "voter", work / "restarted")
    with serve(work, "east-a", "restarted", east) as at, subscribe(at["xdsPlaintext"]):
        until(lambda: '"unreachable"' in call(at["admin"], "GET", "/api/v1/status")[1])
        until(lambda: call(at["admin"], "GET", "/api/v1/policies?consistent=true")[0] == 200)
        answers = [call(at["admin"], *request) for request in REQUESTS]
        later = [] if IS_FIRST_RELEASE else ["services", "overrides", "events?limit=10000", "backup"]
        for path in ["history", "policies", "endpoints/a.shop", *later]:
            name = re.split(r"[/?]", path)[0]
            (work / f"{name}.json").write_text(call(at["admin"], "GET", f"/api/v1/{path}")[1])
        (work / "status.json").write_text(answers[0][1])

    routes = [
        {"method": method, "path": path, "body": body, "status": status,
         "keys": sorted(keys(json.loads(text))) if text.startswith("{") else []}
        for (method, path, body), (status, text) in zip(REQUESTS, answers, strict=True)
    ]
    metrics = [line.rpartition(" ")[0] for line in answers[-1][1].splitlines() if not line.startswith("#")]
    # These labels differ from run to run.
    metrics = [re.sub(r'\b(version|topology)="[^"]*"', r"\1=", series) for series in metrics]
    metrics = [re.sub(r'"west-a",state="(suspect|stale|isolated)"', '"west-a",state=', series) for series in metrics]
    metrics += [line for line in answers[-1][1].splitlines() if line.startswith("# TYPE")]
    interface = {"commands": list(commands(Path(BINARY), [])), "routes": routes, "metrics": sorted(metrics)}
    if HAS_NETWORK_GATEWAY:
        interface["chaosCommands"] = list(commands(Path(BINARY).with_name("portolan-chaos"), []))
    OUTPUT.mkdir(exist_ok=True)
    (OUTPUT / "interface.json").write_text(json.dumps(interface, indent=1) + "\n")
    pack(work, "data.tar.gz", ["voter", "learner", "replica"])


def pack(work: Path, file: str, directories: list[str]) -> None:
    """Archives the data directories, what they were written with, and the recorded answers."""
    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)

    with tarfile.open(OUTPUT / file, "w:gz") as archive:
        answered = [path.name for path in work.glob("*.json")]
        for name in [*directories, "topology.yaml", "east-a", "west-a", *answered]:
            archive.add(work / name, name, filter=anonymous)


@contextlib.contextmanager
def network_gateway(work: Path, cluster: str, zone: str, host: str, server: str) -> Iterator[None]:
    """A running Envoy of the cluster's network gateway."""
    flags = {
        "topology": "topology.yaml", "zone": zone, "network-gateway": host, "server": server, "admin-listen": f"{host}:9901",
        "tls-cert": f"certs/{cluster}.gateway.pem", "tls-key": f"certs/{cluster}.gateway-key.pem", "tls-ca": "certs/ca.pem",
        "sds-file": f"certs/{cluster}.sds.json",
    }
    arguments = [BINARY, "bootstrap", "envoy", *[f"--{flag}={value}" for flag, value in flags.items()]]
    bootstrap = subprocess.check_output(arguments, cwd=work, env=ENV, text=True)
    envoy = ["envoy", "--config-yaml", bootstrap, "--disable-hot-restart", "--concurrency", "1", "--log-level", "error"]
    with subprocess.Popen(envoy, cwd=work) as process:
        try:
            yield
        finally:
            process.terminate()


def record_gateways(work: Path, backend: int) -> None:
    """The state of a network gateway that is in use, and a route that is served in place of a rejected edit."""
    east, west = free_port(), free_port()
    (work / "topology.yaml").write_text(f"""apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {{name: test}}
spec:
  regions:
  - name: east
    zones: [e1]
    clusters: [{{name: east-a, network: east, gateways: ['127.0.0.4:15443'], controlPlane: {{address: '127.0.0.1:{east}', voter: true}}}}]
  - name: west
    zones: [w1]
    clusters: [{{name: west-a, network: west, gateways: ['127.0.0.5:15443'], controlPlane: {{address: '127.0.0.1:{west}'}}}}]
""")
    certificates = [BINARY, "certs", "dev", "certs", "--topology=topology.yaml", "--network-gateways"]
    subprocess.run(certificates, cwd=work, env=ENV, check=True)
    for name in ["a", "b", "next"]:
        manifest(work / "east-a", backend, {"127.0.0.1": "e1"}, name)
    manifest(work / "west-a", backend, {"127.0.0.3": "w1"})
    (work / "east-a/route.yaml").write_text(ROUTE)

    def is_in_use() -> bool:
        path = work / "voter/records/network-gateway"
        envoys = json.loads(path.read_text())["envoys"].values() if path.exists() else []
        return any(envoy["acked"]["outbound"] and {"up": True} in envoy["paths"].values() for envoy in envoys)

    with (
        serve(work, "west-a", "learner", west) as learner,
        serve(work, "east-a", "voter", east) as voter,
        network_gateway(work, "west-a", "w1", "127.0.0.5", learner["xds"]),
        network_gateway(work, "east-a", "e1", "127.0.0.4", voter["xds"]),
        subscribe(voter["xdsPlaintext"]),
    ):
        until(is_in_use)
        routes = work / "voter/records/accepted-routes"
        until(lambda: routes.exists() and "/next.*" in routes.read_text())
        for name, path in [("endpoints", "endpoints/a.shop"), ("route", "explain/b.shop?from=e1")]:
            (work / f"{name}.json").write_text(call(voter["admin"], "GET", f"/api/v1/{path}")[1])
        (work / "east-a/route.yaml").write_text(ROUTE.replace("/next.*", "/next("))
        pack(work, "gateways.tar.gz", ["voter"])


def main() -> None:
    with contextlib.ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        api_server = stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
        backend = free_port()
        for host in ["127.0.0.1", "127.0.0.2", "127.0.0.3"]:
            stack.enter_context(socket.create_server((host, backend)))
        record(work, backend, api_server)
        if HAS_NETWORK_GATEWAY:
            record_gateways(Path(stack.enter_context(tempfile.TemporaryDirectory())), backend)


if __name__ == "__main__":
    main()
