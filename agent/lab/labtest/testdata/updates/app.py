"""Versions of the drill's shop, for the tests of updates.

/etc/version has the version's number and its behavior. $DELAY adds seconds to each start, stop and
migration, so that a power cut can hit them.

Each order also gets a shipment in Redis, which a worker handles. An order is listed only if both
PostgreSQL and Redis have it.
"""

import http.server
import os
import pathlib
import signal
import smtplib
import socket
import sys
import threading
import time

import shop

NUMBER, BEHAVIOR = pathlib.Path("/etc/version").read_text().split()
DELAY = int(os.environ["DELAY"])
SLOW_MIGRATION = 125  # seconds; the router holds a request for 120


def redis(command: str) -> list[str]:
    """Runs a command, and returns the numbers that its reply has as strings."""
    with socket.create_connection(("queue", 6379), timeout=5) as queue, queue.makefile() as replies:
        queue.sendall(f"{command}\r\nquit\r\n".encode())
        lines = replies.read().splitlines()
    if len(lines) < 2 or lines[0].startswith("-"):
        raise OSError(f"Redis replied {lines}")
    return [line for line in lines if line.isdigit()]


def store(path: str, body: bytes) -> list[str]:
    if path.startswith("/orders/"):
        redis(f"rpush waiting {int(body)}")
    return shop.store(path, body)


def stored(path: str) -> list[str]:
    items = shop.stored(path)
    if path != "/orders":
        return items
    shipments = set(redis("lrange waiting 0 -1") + redis("lrange shipped 0 -1"))
    return [order for order in items if order in shipments]


class Shipping(shop.Shop):
    def respond(self, action, *args) -> None:
        super().respond(store if action is shop.store else stored, *args)


def work() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    while True:
        try:
            redis("lmove waiting shipped left right")
        except OSError as error:
            print(error, flush=True)
        time.sleep(0.5)


def mail():
    with smtplib.SMTP(os.environ["MAIL"], local_hostname="shop", timeout=1) as server:
        server.sendmail("shop@example.com", "customer@example.com", "Your order was canceled.")


def migrate():
    shop.query(f"create table if not exists migrations (n int); insert into migrations values ({NUMBER})")
    time.sleep(SLOW_MIGRATION if BEHAVIOR == "slow" else DELAY)


def do_damage():
    shop.query("drop table orders")
    redis("flushall")
    for upload in pathlib.Path("/uploads").iterdir():
        upload.unlink()
    try:
        mail()
    except OSError:
        print("<b>dropped the orders</b>\x1b[2J and could not send mail", flush=True)


class Failing(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(500)

    def log_message(self, *_):
        pass


def serve():
    signal.signal(signal.SIGTERM, lambda *_: threading.Timer(DELAY, os._exit, [0]).start())
    time.sleep(DELAY)
    if BEHAVIOR in ("good", "slow"):
        shop.Server(("", 8000), Shipping).serve_forever()
        return

    do_damage()
    if BEHAVIOR == "crashes":
        sys.exit(1)
    http.server.HTTPServer(("", 8000), Failing).serve_forever()


{"mail": mail, "migrate": migrate, "serve": serve, "work": work}[sys.argv[1]]()
