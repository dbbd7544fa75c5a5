#!/usr/bin/env bash
# gitea.sh DIR builds images of two versions of Gitea from conda-forge, with Debian's Git. Run it as root.
. "$(dirname "$0")/common.sh" "$1"

install git git

for version in 1.25.4 1.25.5; do
	name=gitea-$version
	bash "$(dirname "$0")/../../../.ci/install-conda" "$work/conda-$version" --no-deps "gitea=$version"
	command install -D "$work/conda-$version/bin/gitea" "$work/$name/usr/local/bin/gitea"
	layer "$work/$name" "$work/layers/$name.tar"
	save "$name:latest" '{"Cmd":["gitea","web"],"ExposedPorts":{"3000/tcp":{}}}' base git "$name"
done
echo "$made" >"$out/made"
