"""The shop of TestLaptopAndCIShipTenReleases: a web server, a worker and a migration.

PUT /orders/NUMBER commits a row, and PUT /uploads/NUMBER writes a file. GET /orders and GET /uploads
list the stored numbers, and GET /version describes what runs. The image sets VERSION. An image with
DROPS_NOTE removes a column that all other versions need.
"""

import http.server
import os
import signal
import socket
import socketserver
import struct
import sys
import threading
import time

VERSION = int(os.environ["VERSION"])
DROPS_NOTE = "DROPS_NOTE" in os.environ


def query(sql):
    """Runs one transaction on a new connection, and returns the only column of its rows."""
    rows = []
    with socket.create_connection(("db", 5432), timeout=8) as db, db.makefile("rb") as replies:
        for kind, body in (b"", b"\0\3\0\0user\0postgres\0\0"), (b"Q", sql.encode() + b"\0"):
            db.sendall(kind + struct.pack("!I", len(body) + 4) + body)
            while kind != b"Z":  # ReadyForQuery
                kind, size = struct.unpack("!cI", replies.read(5))
                body = replies.read(size - 4)
                if kind == b"E":  # ErrorResponse
                    raise OSError(body.replace(b"\0", b" ").decode())
                if kind == b"D":  # DataRow
                    rows.append(body[6:].decode())
    return rows


def migrate():
    if VERSION == 1:
        query("create table orders (n bigint primary key, note text)")
        query("create table versions as select 0 as migration, 0 as worker")

    # Both changes fail if they are repeated on the same data.
    change = "drop column note" if DROPS_NOTE else f"add column added_in_{VERSION} int"
    query(f"alter table orders {change}; update versions set migration = {VERSION}")


def work():
    while True:
        try:
            query(f"update versions set worker = {VERSION}")
        except (OSError, struct.error) as error:
            print(error, flush=True)
        time.sleep(0.5)


def store(kind, number):
    if kind == "uploads":
        with open("/uploads/" + number, "w") as file:
            file.write(number)
        return []

    row = number if DROPS_NOTE else number + ", 'gift'"
    columns = "n" if DROPS_NOTE else "n, note"
    return query(f"insert into orders ({columns}) values ({row}) on conflict do nothing")


def stored(kind):
    if kind == "version":
        others = query("select 'worker=' || worker || ' schema=' || migration from versions")
        return [f"web={VERSION} {others[0]} key={os.environ['PAYMENT_KEY']}"]
    if kind == "uploads":
        return [entry.name for entry in os.scandir("/uploads") if entry.stat().st_size == len(entry.name)]
    return query("select n from orders" + ("" if DROPS_NOTE else " where note = 'gift'"))


class Handler(http.server.BaseHTTPRequestHandler):
    timeout = 5  # an unused connection must not delay the shutdown

    def do_GET(self):
        self.respond(stored)

    def do_PUT(self):
        self.respond(store)

    def respond(self, action):
        try:
            status, lines = 200, action(*self.path.split("/")[1:])
        except (OSError, struct.error) as error:
            status, lines = 500, [str(error)]
            print(self.path, error, flush=True)
        body = "".join(line + "\n" for line in lines).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


def serve():
    with Server(("", 8080), Handler) as server:  # closing it waits for the open requests
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
        server.serve_forever()


{"migrate": migrate, "work": work, "serve": serve}[sys.argv[1]]()
