"""Runs a command beside a new mesh, with these environment variables:

EDGE        the URL of an edge
LATER_EDGE  the same edge behind a proxy that imitates a later release
APP_TOKEN   a token of `app:`
BOB_TOKEN   a token of the user `bob`
"""

import http.client
import http.server
import json
import os
import subprocess
import sys
import tempfile
import threading

HEARTH = os.environ["HEARTH_BIN"]
ENUMS = {"action", "code", "durability", "kind", "role"}
MAPS = {"meta", "roles"}
NEW_EVENT = {"type": "added_later", "payload": {"ballot": [1, 2]}}


def evolve(value, name=None):
    """Adds a field to every object and an event to every list of events, and changes enums."""
    if isinstance(value, list):
        added = [NEW_EVENT] if name in ("events", "changes") else []
        return added + [evolve(item) for item in value]
    if isinstance(value, dict) and name not in MAPS:
        return {key: evolve(item, key) for key, item in value.items()} | {"added_later": [{}]}
    return "added_later" if name in ENUMS else value


class LaterRelease(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        upstream = http.client.HTTPConnection(self.server.edge.removeprefix("http://"))
        upstream.request("GET", self.path, headers={"Authorization": self.headers["Authorization"]})
        response = upstream.getresponse()
        body = json.dumps(evolve(json.load(response))).encode()
        self.send_response_only(response.status)
        self.send_header("Content-Type", response.headers["Content-Type"])
        self.send_header("Content-Length", len(body))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)


def run(command, edge, data):
    proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), LaterRelease)
    proxy.edge = edge
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    env = dict(os.environ, EDGE=edge, LATER_EDGE=f"http://127.0.0.1:{proxy.server_port}")
    for name, user in [("APP_TOKEN", "app:"), ("BOB_TOKEN", "bob")]:
        token = subprocess.check_output([HEARTH, "token", "--user", user, "--data", data], text=True)
        env[name] = token.strip()
    return subprocess.run(command, env=env, timeout=300).returncode


with tempfile.TemporaryDirectory() as directory:
    up = [HEARTH, "up", "--world", "one-region", "--data", directory, "--json"]
    with subprocess.Popen(up, stdout=subprocess.PIPE) as mesh:
        try:
            ready = json.loads(mesh.stdout.readline())
            sys.exit(run(sys.argv[1:], ready["regions"][0]["edge"], directory))
        finally:
            mesh.terminate()
