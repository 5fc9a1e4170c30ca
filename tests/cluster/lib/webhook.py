"""Prints the body of each POST request on one line. Usage: webhook.py ADDRESS PORT"""
import socketserver
import sys
from http.server import BaseHTTPRequestHandler


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        print(body.decode().replace("\n", " "), flush=True)
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        pass


# HTTPServer would look up its own name, and the lab has no DNS server.
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
