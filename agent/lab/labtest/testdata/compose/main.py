"""The application and the worker of all projects in TestComposeProjects.

PUT /records/KEY stores a value, GET /records returns all of them, and GET /info describes the
process. STORE selects postgres, redis or files. With QUEUE_HOST, writes go through a Redis list
to the worker. With CACHE_HOST, each request also needs that Redis.
"""

import http.server
import json
import os
import pathlib
import socket
import socketserver
import subprocess
import sys
import time

env = os.environ


def redis(host, *args):
    def reply(f):
        line = f.readline()
        kind, rest = line[:1], line[1:].strip()
        if kind in (b"", b"-"):
            raise OSError(f"redis: {rest}")
        if kind == b"*":
            return [reply(f) for _ in range(int(rest))]
        if kind == b"$":
            return None if int(rest) < 0 else f.read(int(rest) + 2)[:-2].decode()
        return rest.decode()

    with socket.create_connection((host, 6379), timeout=4) as s:
        s.sendall((f"*{len(args)}\r\n" + "".join(f"${len(a)}\r\n{a}\r\n" for a in args)).encode())
        return reply(s.makefile("rb"))


def psql(sql, *args):
    extra = {"PGCONNECT_TIMEOUT": "4"}
    if "PGPASSWORD_FILE" in env:
        extra["PGPASSWORD"] = pathlib.Path(env["PGPASSWORD_FILE"]).read_text().strip()
    command = ["psql", "-wAtU", "postgres", "-v", "ON_ERROR_STOP=1", *args]
    return subprocess.check_output(command, input=sql, text=True, env=env | extra)


def put(key, value):
    if env["STORE"] == "postgres":
        psql("insert into records values (:'k', :'v') on conflict do nothing", "-v", "k=" + key, "-v", "v=" + value)
    elif env["STORE"] == "redis":
        redis(env["REDIS_HOST"], "HSET", "records", key, value)
    else:
        pathlib.Path(env["FILES"], key).write_text(value)


def records():
    if env["STORE"] == "postgres":
        return dict(line.split("|") for line in psql("select * from records").splitlines())
    if env["STORE"] == "redis":
        flat = redis(env["REDIS_HOST"], "HGETALL", "records")
        return dict(zip(flat[::2], flat[1::2]))
    return {p.name: p.read_text() for p in pathlib.Path(env["FILES"]).iterdir()}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/records":
            self.respond(records())
        else:
            self.respond({"greeting": env["GREETING"], "release": pathlib.Path("/etc/release").read_text()})

    def do_PUT(self):
        key, value = self.path.split("/")[-1], self.rfile.read(int(self.headers["Content-Length"])).decode()
        if "QUEUE_HOST" in env:
            redis(env["QUEUE_HOST"], "RPUSH", "jobs", json.dumps([key, value]))
        else:
            put(key, value)
        self.respond({})

    def respond(self, value):
        if "CACHE_HOST" in env:
            redis(env["CACHE_HOST"], "INCR", "hits")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


def work():
    while True:
        try:
            # A job stays in the list until it is stored.
            if job := redis(env["QUEUE_HOST"], "BLMOVE", "jobs", "jobs", "LEFT", "LEFT", "2"):
                put(*json.loads(job))
                redis(env["QUEUE_HOST"], "LREM", "jobs", "0", job)
        except (OSError, subprocess.CalledProcessError) as e:
            print(e, file=sys.stderr)
            time.sleep(1)


if sys.argv[1:] == ["--work"]:
    work()
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 8000), Handler).serve_forever()
