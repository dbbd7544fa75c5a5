#!/usr/bin/env bash
# sources.sh VERSION DIR makes DIR, with the sources of runc and what the folder serve adds to them.
set -euo pipefail
serve=$(dirname "$0")/serve
cp -r "$(go mod download -json "github.com/opencontainers/runc@$1" | jq -r .Dir)" "$2"
chmod -R u+w "$2"
hooked=("$2"/libcontainer/*.go "$2"/libcontainer/specconv/*.go "$2"/internal/pathrs/*.go)
while IFS= read -r edit; do
	[[ $edit == '#'* || $(sed -n "${edit}p" "${hooked[@]}") ]] || { echo "runc $1 has no place for $edit" >&2; exit 1; }
done <"$serve/hooks.sed"
sed -i -f "$serve/hooks.sed" "${hooked[@]}"
cp -r "$serve/." "$2/"
