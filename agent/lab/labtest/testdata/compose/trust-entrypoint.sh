#!/bin/sh
# Unlike postgres-entrypoint.sh, this entrypoint sets no password, and keeps PostgreSQL's defaults.
set -eu
if [ "$(id -u)" = 0 ]; then
	install -d -o postgres -m 700 "$PGDATA" /run/postgresql
	exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
	initdb --no-sync --data-checksums
	echo "host all all all $POSTGRES_HOST_AUTH_METHOD" >>"$PGDATA/pg_hba.conf"
	sync --file-system "$PGDATA"
fi
exec "$@" -c 'listen_addresses=*'
