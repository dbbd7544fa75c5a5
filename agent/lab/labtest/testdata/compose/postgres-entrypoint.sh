#!/bin/sh
# This entrypoint starts as root, initializes an empty data directory, and runs PostgreSQL as the
# user postgres.
set -eu
if [ "$(id -u)" = 0 ]; then
	[ -z "${POSTGRES_PASSWORD_FILE:-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
	export POSTGRES_PASSWORD
	install -d -o postgres -m 700 "$PGDATA" /run/postgresql ${WAL_DIR:-}
	exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
	initdb --no-sync --wal-segsize=1 ${WAL_DIR:+--waldir="$WAL_DIR"}
	echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
	{
		echo "alter user postgres password '$POSTGRES_PASSWORD';"
		[ ! -d /initdb.d ] || cat /initdb.d/*.sql
	} | postgres --single postgres
fi
exec "$@" -c 'listen_addresses=*' -c shared_buffers=8MB
