"""An OAuth provider and a Kerberos realm, at the address of the machines."""

import base64
import json
import os
import socket
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from network import HOST
from programs import run, shell, start, wait_for

PROVIDER = f"https://{HOST}:8443"
REALM = "EXAMPLE.TEST"


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def token_of(user: str) -> str:
    now = int(time.time())
    claims = {"sub": user, "iss": "https://login.example.com", "aud": "kafka", "iat": now, "exp": now + 3600}
    content = ".".join(encoded(json.dumps(it).encode()) for it in ({"alg": "RS256", "kid": "only"}, claims))
    signature = run("openssl", "dgst", "-sha256", "-sign", "provider.key", "-hex", stdin=content).split("=")[1]
    return f"{content}.{encoded(bytes.fromhex(signature))}"


def start_provider() -> None:
    """Serves its key, and gives everyone a token of their client id. Its CA is in provider.pem."""
    shell(f"""
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company -keyout provider-ca.key -out provider.pem
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=provider -keyout provider.key -out provider.crt \\
            -CA provider.pem -CAkey provider-ca.key -addext basicConstraints=CA:false -addext subjectAltName=IP:{HOST}
    """)
    modulus = bytes.fromhex(run("openssl", "rsa", "-in", "provider.key", "-noout", "-modulus").split("=")[1])
    keys = {"keys": [{"kty": "RSA", "kid": "only", "use": "sig", "n": encoded(modulus), "e": "AQAB"}]}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.answer(keys)

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            user = base64.b64decode(self.headers["Authorization"].split()[1]).decode().split(":")[0]
            self.answer({"access_token": token_of(user)})

        def answer(self, value: object) -> None:
            body = json.dumps(value).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            """The test's output has no use for a line per request."""

    server = ThreadingHTTPServer((HOST, 8443), Handler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("provider.crt", "provider.key")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def start_realm(users: list[str], hosts: list[str]) -> None:
    """Writes krb5.conf, users.keytab, and hosts.keytab with the service `kafka` of each host."""
    folder = Path.cwd()
    Path("krb5.conf").write_text(
        f"[libdefaults]\ndefault_realm = {REALM}\ndns_lookup_kdc = false\nrdns = false\n"
        f"[realms]\n{REALM} = {{\nkdc = {HOST}:88\n}}\n"
    )
    Path("kdc.conf").write_text(
        f"[kdcdefaults]\nkdc_listen = {HOST}:88\nkdc_tcp_listen = {HOST}:88\n"
        f"[realms]\n{REALM} = {{\ndatabase_name = {folder}/realm\nkey_stash_file = {folder}/stash\n}}\n"
    )
    os.environ.update(KRB5_CONFIG=f"{folder}/krb5.conf", KRB5_KDC_PROFILE=f"{folder}/kdc.conf")
    run("kdb5_util", "create", "-s", "-P", "master")
    for principal, keytab in (dict.fromkeys(users, "users") | {f"kafka/{it}": "hosts" for it in hosts}).items():
        run("kadmin.local", "addprinc", "-randkey", principal)
        run("kadmin.local", "ktadd", "-k", f"{keytab}.keytab", principal)
    start(folder / "kdc.log", "krb5kdc", "-n")

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, 88)) == 0

    wait_for("the KDC", listens)
