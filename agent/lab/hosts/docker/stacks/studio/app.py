"""For each order, this site stores an upload, then a row in PostgreSQL, and then a row in SQLite."""

import contextlib
import http.server
import json
import pathlib
import sqlite3

import psycopg2

uploads = pathlib.Path("/media/uploads")
sqlite = sqlite3.connect("/data/studio.db", isolation_level=None)


def query_postgres(statement, *args):
    with contextlib.closing(psycopg2.connect(host="db", user="postgres")) as db, db, db.cursor() as cursor:
        cursor.execute(statement, args)
        return cursor.fetchall() if cursor.description else None


def upload_content(order):
    return f"upload {order}\n" * 1000


class Site(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        order = self.path.removeprefix("/orders/")
        (uploads / order).write_text(upload_content(order))
        query_postgres("INSERT INTO orders VALUES (%s)", order)
        sqlite.execute("INSERT INTO orders VALUES (?, randomblob(2000))", [order])
        self.reply(201, "")

    def do_GET(self):
        stores = {
            "sqlite": [order for order, in sqlite.execute("SELECT id FROM orders")],
            "postgres": [order for order, in query_postgres("SELECT id::text FROM orders")],
            "uploads": [file.name for file in uploads.iterdir() if file.read_text() == upload_content(file.name)],
        }
        self.reply(200, json.dumps(stores))

    def reply(self, status, body):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body.encode())


uploads.mkdir(exist_ok=True)
sqlite.executescript("""
    PRAGMA journal_mode = wal;
    PRAGMA wal_autocheckpoint = 50;
    CREATE TABLE IF NOT EXISTS orders (id text PRIMARY KEY, details blob)""")
query_postgres("CREATE INDEX IF NOT EXISTS orders_id ON orders (id)")
http.server.HTTPServer(("", 8080), Site).serve_forever()
