#!/usr/bin/env bash
# next.sh PACKAGE OUT writes a copy of PACKAGE with the version "next", for upgrade tests.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
dpkg-deb -R "$1" "$work/root"
CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags '-s -w -X main.version=next' -o "$work/root/usr/bin/skeind" ./agent/skeind
sed -i 's/^Version: .*/&+next/' "$work/root/DEBIAN/control"
dpkg-deb --root-owner-group -Zgzip -z1 -b "$work/root" "$2" >/dev/null
