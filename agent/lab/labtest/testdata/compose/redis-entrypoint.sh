#!/bin/sh
# This entrypoint starts as root, changes the owner of /data, and runs Redis as the user redis.
set -eu
chown redis /data
exec setpriv --reuid redis --regid redis --init-groups redis-server --protected-mode no "$@"
