"""The shop of docs/operate/drill.md.

PUT /orders/NUMBER stores an order, and responds once PostgreSQL has committed it. GET /orders
lists the stored numbers. PUT /uploads/NUMBER writes the request's body to a file, without fsync.
GET /uploads prints the content of each file on a line. With an argument, the program runs that SQL
as a migration instead.

The program speaks PostgreSQL's protocol itself, so that it runs on the plain Python image.
"""

import http.server
import pathlib
import socket
import socketserver
import struct
import sys

UPLOADS = pathlib.Path("/uploads")
MAX_UPLOAD = 4096  # bytes


def query(sql):
    """Runs one transaction on a new connection, and returns the only column of its rows."""
    sql = "create table if not exists orders (n bigint primary key, item text); " + sql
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


def store(path, body):
    number = int(path.rpartition("/")[2])
    if path.startswith("/uploads/"):
        (UPLOADS / str(number)).write_bytes(body)
        return []
    return query(f"insert into orders (n, item) values ({number}, 'book') on conflict do nothing")


def stored(path):
    if path == "/uploads":
        return [file.read_text(errors="replace") for file in UPLOADS.iterdir()]
    return query("select n from orders where item = 'book'")


class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(stored, self.path)

    def do_PUT(self):
        size = int(self.headers.get("Content-Length", 0))
        if not 0 <= size <= MAX_UPLOAD:
            self.send_error(413)
            return
        body = self.rfile.read(size)
        if len(body) == size:  # otherwise the client has disconnected
            self.respond(store, self.path, body)

    def respond(self, action, *args):
        try:
            status, lines = 200, action(*args)
        except (OSError, struct.error) as error:
            status, lines = 503, [str(error)]
        body = "".join(line + "\n" for line in lines).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


if __name__ == "__main__":
    if len(sys.argv) > 1:
        query(sys.argv[1])
    else:
        Server(("", 8000), Shop).serve_forever()
