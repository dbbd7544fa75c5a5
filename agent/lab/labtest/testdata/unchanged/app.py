#!/usr/bin/python3
"""The application of TestUnchangedComposeFilesSurvivePowerCuts.

PUT /KIND/NUMBER stores an item, and GET /KIND lists the stored numbers. An order is a committed row
in PostgreSQL. An upload is a file that is written without fsync. A job is queued in Redis, and is
listed once the worker has processed it.
"""

import http.server
import os
import socket
import socketserver
import struct
import sys
import time

PORT = 8080


def postgres(sql):
    """Runs one transaction, and returns the only column of its rows."""
    sql = "create table if not exists orders (n bigint primary key); " + sql
    rows = []
    with socket.create_connection(("db", 5432), timeout=2) as db, db.makefile("rb") as replies:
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


def redis(*commands):
    """Runs commands on one connection, and returns the last reply."""

    def read(replies):
        line = replies.readline().decode().strip()
        if not line or line[0] == "-":
            raise OSError("redis: " + line)
        if line[0] == "*":
            return [read(replies) for _ in range(int(line[1:]))]
        if line[0] == "$" and line != "$-1":
            return replies.readline().decode().strip()
        return line[1:]

    with socket.create_connection(("redis", 6379), timeout=3) as conn, conn.makefile("rb") as replies:
        for command in commands:
            conn.sendall(command.encode() + b"\r\n")
            reply = read(replies)
    return reply


def content(number):
    return (number + "\n") * 4096


def store(kind, number):
    if kind == "orders":
        postgres(f"insert into orders values ({int(number)})")
    elif kind == "jobs":
        redis(f"RPUSH queue {int(number)}", "SAVE")  # by default, Redis keeps writes only in memory
    else:
        with open("/uploads/" + number, "w") as file:
            file.write(content(number))
    return []


def stored(kind):
    if kind == "orders":
        return postgres("select n from orders")
    if kind == "jobs":
        return redis("LRANGE done 0 -1")

    def intact(name):
        with open("/uploads/" + name, errors="replace") as file:
            return file.read() == content(name)

    return list(filter(intact, os.listdir("/uploads")))


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(stored)

    def do_PUT(self):
        self.respond(store)

    def respond(self, action):
        try:
            status, lines = 200, action(*self.path.split("/")[1:])
        except (OSError, struct.error) as error:
            status, lines = 503, [str(error)]
        body = "".join(line + "\n" for line in lines).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        pass


def work():
    while True:
        try:
            os.stat("/uploads/0")  # from the project's directory
            redis("BLMOVE queue done LEFT RIGHT 1")
        except OSError as error:
            print(error, flush=True)
            time.sleep(0.2)


if "-healthcheck" in sys.argv:
    socket.create_connection(("127.0.0.1", PORT), timeout=2).close()
elif "worker" in sys.argv:
    work()
else:
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("", PORT), Handler).serve_forever()
