"""Serves the current folder on two ports. The first redirects requests below /moved to the second."""

import sys
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

ADDRESS = sys.argv[1]


class Handler(SimpleHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if not self.path.startswith("/moved/"):
            super().do_GET()
            return
        self.send_response(302)
        self.send_header("Location", f"http://{ADDRESS}:8001{self.path.removeprefix('/moved')}")
        self.send_header("Content-Length", "0")
        self.end_headers()


first, second = (ThreadingHTTPServer((ADDRESS, port), Handler) for port in (8000, 8001))
threading.Thread(target=second.serve_forever, daemon=True).start()
print("ready", file=sys.stderr, flush=True)
first.serve_forever()
