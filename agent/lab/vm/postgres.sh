#!/usr/bin/env bash
# postgres.sh IMAGE OUT writes a copy of the PostgreSQL image without the large files that the test
# does not use. Under emulation, importing them would take minutes.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
mkdir "$work/root" "$work/out"
tar -C "$work" -xf "$1"
for layer in $(jq -r '.[0].Layers[]' "$work/manifest.json"); do
	tar -C "$work/root" --numeric-owner -xpf "$work/$layer"
done
(
	cd "$work/root"
	rm -rf usr/lib/*/{libLLVM*,libz3*,libperl*,perl*,gconv} usr/lib/postgresql/*/lib/{bitcode,llvmjit*} \
		usr/share/{perl*,i18n,locale,doc,man} var/lib/{postgresql/*,dpkg,apt} var/cache/*
)
tar -C "$work/root" --numeric-owner -cf "$work/out/layer.tar" .
jq --arg id "sha256:$(sha256sum <"$work/out/layer.tar" | cut -d' ' -f1)" '.rootfs.diff_ids = [$id] | del(.history)' "$work/config.json" >"$work/out/config.json"
jq '.[0].Layers = ["layer.tar"]' "$work/manifest.json" >"$work/out/manifest.json"
tar -C "$work/out" -cf "$2" .
