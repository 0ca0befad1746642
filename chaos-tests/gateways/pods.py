"""Backends that answer with their name, and the manifests that describe them."""

import json
import os
import socketserver
import ssl
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import grpc

PORTS = {"grpc": 8080, "admin": 8081, "tls": 8443, "http": 80, "https": 443, "tcp": 25}
TARGET_OFFSET = 9000
# Of both ends, so that only a gateway can refuse a call.
OPTIONS = [
    ("grpc.max_metadata_size", 1 << 20),
    ("grpc.absolute_max_metadata_size", 1 << 21),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.server.max_pending_requests", 5000),
]


class Pod:
    """Serves every port of PORTS."""

    def __init__(self, name, zone, address, certificate):
        self.name, self.zone, self.address, self.ready = name, zone, address, True
        self.calls, self.cancelled, self.stopped = Counter(), set(), threading.Event()
        self.grpc = [self.serve_grpc(port, certificate) for port in ("grpc", "admin", "tls")]
        self.http = [self.serve_http(port, certificate) for port in ("http", "https")] + [self.serve_tcp()]

    def serve_grpc(self, port, certificate):
        answer = f"{self.name}:{port}".encode()

        def call(_, context):
            """Metadata says how it answers."""
            asked, ended = dict(context.invocation_metadata()), threading.Event()
            self.calls[asked.get("id")] += 1
            if "trailer" in asked:
                context.set_trailing_metadata([("detail", os.urandom(int(asked["trailer"]) // 2).hex())])
            if "sleep" in asked and (not context.add_callback(ended.set) or ended.wait(float(asked["sleep"]))):
                self.cancelled.add(asked.get("id"))
            if "status" in asked:
                context.abort(grpc.StatusCode[asked["status"]], "as asked")
            return answer

        def watch(request, context):
            yield answer
            call(request, context)

        methods = {
            "Call": grpc.unary_unary_rpc_method_handler(call),
            "Watch": grpc.unary_stream_rpc_method_handler(watch),
            "Count": grpc.stream_unary_rpc_method_handler(lambda requests, _: b"%d" % sum(1 for _ in requests)),
            "Stream": grpc.stream_stream_rpc_method_handler(lambda requests, _: (answer for _ in requests)),
        }
        server = grpc.server(ThreadPoolExecutor(2000), [grpc.method_handlers_generic_handler("Echo", methods)], options=OPTIONS)
        address = f"{self.address}:{PORTS[port] + TARGET_OFFSET}"
        if port == "tls":
            chain, key = (file.read_bytes() for file in certificate)
            server.add_secure_port(address, grpc.ssl_server_credentials([(key, chain)]))
        else:
            server.add_insecure_port(address)
        server.start()
        return server

    def serve_http(self, port, certificate):
        name, stopped = self.name, self.stopped

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            is_used = False

            def do_GET(self):
                if stopped.is_set() or (self.path == "/close-when-reused" and self.is_used):
                    self.close_connection = True
                    return
                self.is_used = True
                sent = self.rfile.read(int(self.headers.get("content-length", 0)))
                headers = {key.lower(): value for key, value in self.headers.items()}
                body = json.dumps({"pod": name, "path": self.path, "headers": headers, "bytes": len(sent), "names": list(self.headers)})
                self.send_response(200)
                self.send_header("content-length", len(body))
                for number in range(int(headers.get("cookies", 0))):
                    self.send_header("Set-Cookie", f"c{number}=1")
                self.end_headers()
                self.wfile.write(body.encode())

            do_POST = do_GET

            def log_message(self, *_):
                pass

        server = ThreadingHTTPServer((self.address, PORTS[port] + TARGET_OFFSET), Handler)
        server.handle_error = lambda *_: None
        if port == "https":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        return server

    def serve_tcp(self):
        """It speaks first, and answers once the client has closed its half."""

        class Handler(socketserver.StreamRequestHandler):
            def handle(self):
                self.wfile.write(b"hello\n")
                self.wfile.write(self.rfile.read().upper())

        server = ThreadingHTTPServer((self.address, PORTS["tcp"] + TARGET_OFFSET), Handler)
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        return server

    def stop(self):
        self.stopped.set()
        for server in self.grpc:
            server.stop(0).wait()
        for server in self.http:
            server.shutdown()
            server.server_close()


def service(name, pods, ports=tuple(PORTS), offset=0):
    """A Service and its EndpointSlice. `offset` is added to the Service's port numbers."""
    name, namespace = name.split(".")
    metadata = {"name": name, "namespace": namespace, "labels": {"kubernetes.io/service-name": name}}
    spec = {"ports": [{"name": port, "port": PORTS[port] + offset, "appProtocol": port} for port in ports]}
    return [
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec},
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": metadata,
            "addressType": "IPv4",
            "ports": [{"name": port, "port": PORTS[port] + TARGET_OFFSET} for port in ports],
            "endpoints": [
                {"addresses": [it.address], "hostname": it.name, "zone": it.zone, "conditions": {"ready": it.ready}} for it in pods
            ],
        },
    ]


def gateway_object(kind, name, annotations=None, **spec):
    metadata = {"name": name, "namespace": "shop", "annotations": annotations or {}}
    return {"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec}
