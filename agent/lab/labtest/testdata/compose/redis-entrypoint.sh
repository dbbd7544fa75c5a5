#!/bin/sh
# Starts as root, takes over /data, and runs Redis as its own user.
set -eu
chown redis /data
exec setpriv --reuid redis --regid redis --init-groups redis-server --protected-mode no "$@"
