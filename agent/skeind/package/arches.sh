#!/usr/bin/env bash
# arches.sh [USER@]HOST[:PORT]… asks each host over SSH for its architecture, and prints those that
# need a package. SSH_FLAGS is passed to ssh.
set -euo pipefail
read -ra flags <<<"${SSH_FLAGS-}"

for host; do
	# Only the URL form of a destination can have a port.
	[[ $host == ssh://* || ! $host =~ ^([^:]*|.*\]):[0-9]+$ ]] || host=ssh://$host
	# A login script may print more lines.
	machine=$(ssh -n "${flags[@]}" -- "$host" uname -m | tail -n 1)
	case $machine in
	x86_64) echo amd64 ;;
	aarch64 | arm64) echo arm64 ;;
	*) echo "$host has the architecture \"$machine\"; skein runs on amd64 and arm64" >&2; exit 1 ;;
	esac
done | sort -u | paste -sd' '
