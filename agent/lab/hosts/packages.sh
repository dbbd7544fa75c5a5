#!/usr/bin/env bash
# packages.sh OUT [KIND…] writes packages for tests. Each OUT/KIND has a .deb, an archive and
# SHA256SUMS. A kind is rebuilt only if bin/ or the packaging has changed. The kinds are:
#
#   current   the binaries in bin/
#   next      the same sources with the version v98.0.0
#   crashing  v99.0.0, which passes "skeind run --check", but whose agent panics at start
#   COMMIT    the binaries in .cache/commit/COMMIT, packaged by that commit's scripts
set -euo pipefail
export CGO_ENABLED=0 COMPRESS=fast
out=$(realpath -m "$1")
shift
(($#)) || set -- current next crashing
cd "$(dirname "$0")/../../.."
arch=$(go env GOHOSTARCH)
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

# relink VERSION DIR [FLAG…] builds the sources with another version, and packages them in DIR.
relink() {
	go build -trimpath -buildvcs=false "${@:3}" -o "$work/bin/" \
		-ldflags "-s -w -X main.version=$1 -X github.com/skein-dev/skein/cli.version=$1" ./agent/skeind ./cli/skein
	BIN=$work/bin bash agent/skeind/package/build.sh "$1" "$arch" "$2"
}

crashing() {
	cat >"$work/crash.go" <<'END'
package main

import "os"

func init() {
	if len(os.Args) > 1 && os.Args[1] == agentName {
		panic("this build crashes on purpose")
	}
}
END
	printf '{"Replace": {"agent/skeind/crash.go": "%s"}}' "$work/crash.go" >"$work/overlay.json"
	relink v99.0.0 "$1" -overlay "$work/overlay.json"
}

# released COMMIT DIR leaves out the CLI's manual page, which would need a build of that commit.
released() {
	local src=$work/$1
	mkdir -p "$src"
	git ls-tree -z --name-only "$1" agent/skeind cli/completion docs LICENSE NOTICE CHANGELOG.md SECURITY.md |
		xargs -0 git archive "$1" | tar -x -C "$src"
	ln -s "$PWD/.cache/commit/$1" "$src/bin"
	sed -i -e 's/gzip -9n/gzip -1n/; s/-Zxz/-Zgzip -z1/; /\.\/cli\/man/d' "$src/agent/skeind/package/build.sh"
	bash "$src/agent/skeind/package/build.sh" "$1" "$arch" "$2"
}

sources=$(cat bin/skeind bin/skein agent/skeind/package/* agent/lab/hosts/packages.sh | cksum)
for kind; do
	dir=$out/$kind stamp=$sources
	[[ ! -d .cache/commit/$kind ]] || stamp=$kind
	[[ $(cat "$dir/.made" 2>/dev/null) != "$stamp" ]] || continue
	rm -rf "$dir"
	case $kind in
	current) bash agent/skeind/package/build.sh "$(bin/skeind version | cut -d' ' -f2)" "$arch" "$dir" ;;
	next) relink v98.0.0 "$dir" ;;
	crashing) crashing "$dir" ;;
	*) released "$kind" "$dir" ;;
	esac
	(cd "$dir" && sha256sum skein* >SHA256SUMS)
	echo "$stamp" >"$dir/.made"
done
