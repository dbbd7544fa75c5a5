"""The shop of docs/operate/drill.md.

PUT /orders/NUMBER stores an order, and responds once PostgreSQL has committed it. GET /orders
lists the stored numbers. The program speaks PostgreSQL's protocol itself, so that it runs on the
plain Python image.
"""

import http.server
import socket
import socketserver
import struct


def query(sql):
    """Runs one transaction on a new connection, and returns the only column of its rows."""
    sql = "create table if not exists orders (n bigint primary key); " + sql
    login = b"\0\3\0\0user\0postgres\0\0"
    rows = []
    with socket.create_connection(("db", 5432), timeout=5) as db, db.makefile("rb") as replies:
        for kind, body in (b"", login), (b"Q", sql.encode() + b"\0"):
            db.sendall(kind + struct.pack("!I", len(body) + 4) + body)
            while kind != b"Z":  # ReadyForQuery
                kind, size = struct.unpack("!cI", replies.read(5))
                body = replies.read(size - 4)
                if kind == b"E":  # ErrorResponse
                    raise OSError(body.replace(b"\0", b" ").decode())
                if kind == b"D":  # DataRow
                    rows.append(body[6:].decode())
    return rows


class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond("select n from orders")

    def do_PUT(self):
        number = int(self.path.removeprefix("/orders/"))
        self.respond(f"insert into orders values ({number}) on conflict do nothing")

    def respond(self, sql):
        try:
            status, lines = 200, query(sql)
        except (OSError, struct.error) as error:
            status, lines = 503, [f"database: {error}"]
        body = "".join(line + "\n" for line in lines).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 8000), Shop).serve_forever()
