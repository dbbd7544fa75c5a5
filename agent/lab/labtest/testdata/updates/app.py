"""Versions of the drill's shop, for the tests of updates.

/etc/version has the version's number and its behavior. $DELAY adds seconds to each start, stop and
migration, so that a power cut can hit them.
"""

import http.server
import os
import pathlib
import runpy
import signal
import smtplib
import sys
import threading
import time

NUMBER, BEHAVIOR = pathlib.Path("/etc/version").read_text().split()
DELAY = int(os.environ["DELAY"])
SLOW_MIGRATION = 125  # seconds; the router holds a request for 120


def shop(*sql):
    """Runs a statement, or else the web server."""
    sys.argv[1:] = sql
    runpy.run_path("/shop.py")


def mail():
    with smtplib.SMTP(os.environ["MAIL"], local_hostname="shop", timeout=1) as server:
        server.sendmail("shop@example.com", "customer@example.com", "Your order was canceled.")


def migrate():
    shop(f"create table if not exists migrations (n int); insert into migrations values ({NUMBER})")
    time.sleep(SLOW_MIGRATION if BEHAVIOR == "slow" else DELAY)


def do_damage():
    shop("drop table orders")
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
        shop()
        return

    do_damage()
    if BEHAVIOR == "crashes":
        sys.exit(1)
    http.server.HTTPServer(("", 8000), Failing).serve_forever()


{"mail": mail, "migrate": migrate, "serve": serve}[sys.argv[1]]()
