"""The kubelet's side of `kubectl logs`, and of `kubectl exec` without input."""

import base64
import hashlib
import json
import ssl
import struct
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from control_plane import ControlPlane
from network import HOST
from pod import Pod
from programs import attempt

PORT = 10250
# RFC 6455, section 1.3.
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
OUTPUT, ERRORS, STATUS = 1, 2, 3


def serve_streams(api: ControlPlane, find: Callable[[str], Pod]) -> None:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            url = urlsplit(self.path)
            _, kind, _namespace, name, _container = url.path.split("/")
            if kind == "exec":
                self.execute(find(name).command(parse_qs(url.query)["command"]))
            else:
                log = find(name).log.read_bytes()
                self.send_response(200)
                self.send_header("Content-Length", str(len(log)))
                self.end_headers()
                self.wfile.write(log)

        def execute(self, words: list[str]) -> None:
            proof = hashlib.sha1((self.headers["Sec-WebSocket-Key"] + WEBSOCKET_GUID).encode()).digest()
            self.send_response(101)
            self.send_header("Upgrade", "websocket")
            self.send_header("Connection", "Upgrade")
            self.send_header("Sec-WebSocket-Accept", base64.b64encode(proof).decode())
            self.send_header("Sec-WebSocket-Protocol", "v5.channel.k8s.io")
            self.end_headers()
            result = attempt(*words)
            cause = {"reason": "ExitCode", "message": str(result.returncode)}
            failure = {"status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": [cause]}}
            status = json.dumps(failure if result.returncode else {"status": "Success"})
            for channel, text in ((OUTPUT, result.stdout), (ERRORS, result.stderr), (STATUS, status)):
                data = bytes([channel]) + text.encode()
                self.wfile.write(struct.pack(">BBQ", 0x82, 127, len(data)) + data)
            # The frame that closes the connection. The client answers it.
            self.wfile.write(struct.pack(">BBH", 0x88, 2, 1000))
            self.rfile.read()
            self.close_connection = True

        def log_message(self, format: str, *args: object) -> None:
            """The test's output has no use for a line per request."""

    server = ThreadingHTTPServer((HOST, PORT), Handler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(api.certificate, api.key)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
