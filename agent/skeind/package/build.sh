#!/usr/bin/env bash
# build.sh VERSION ARCH OUT writes a Debian package and a tar archive for amd64 or arm64 to OUT.
# Both contain the agent, the CLI, the systemd unit, shell completion and the manual. The script
# uses the binaries in bin/, so "make package" runs it after "make build".
#
# COMPRESS=fast takes seconds instead of minutes, and writes larger files. BIN names another
# directory with the binaries for this machine's architecture.
set -euo pipefail
export LC_ALL=C CGO_ENABLED=0
cd "$(dirname "$0")/../../.."
here=agent/skeind/package
version=$1 arch=$2 out=$3
host=$(go env GOHOSTARCH) bin=${BIN:-bin}
case ${COMPRESS:-best} in
best) gzip_level=-9 deb_flags=(-Zxz) ;;
fast) gzip_level=-1 deb_flags=(-Zgzip -z1) ;;
*) echo "COMPRESS must be best or fast" >&2; exit 2 ;;
esac
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || echo 0)
export SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

debian=$(bash $here/version.sh "$version" "$SOURCE_DATE_EPOCH")

# cross_runc DIR cross-compiles runc and the resident program, with the same flags as payload.mk.
# Debian's libseccomp for the target architecture is unpacked into the cache instead of being
# installed.
cross_runc() {
	declare -A tuples=([amd64]=x86_64-linux-gnu [arm64]=aarch64-linux-gnu)
	local tuple=${tuples[$arch]} sysroot=$PWD/.cache/libseccomp-$arch apt=$work/apt
	if [[ ! -d $sysroot ]]; then
		mkdir -p .cache "$apt"/{lists/partial,cache/archives/partial}
		: >"$apt/status"
		local options=(-qq -o "APT::Architecture=$arch" -o "APT::Architectures=$arch" -o "Dir::State::lists=$apt/lists"
			-o "Dir::State::status=$apt/status" -o "Dir::Cache=$apt/cache" -o APT::Sandbox::User=root)
		apt-get "${options[@]}" update
		(cd "$apt" && apt-get "${options[@]}" download libseccomp-dev)
		dpkg-deb -x "$apt"/libseccomp-dev_*.deb "$work/sysroot"
		mv "$work/sysroot" "$sysroot"
	fi
	local flags=(-trimpath -buildvcs=false -tags 'runc_nocriu seccomp netgo osusergo urfave_cli_no_docs' -ldflags '-s -w -extldflags -static')
	go mod download github.com/opencontainers/runc
	(
		export CGO_ENABLED=1 GOARCH=$arch GOWORK=off GOFLAGS=-mod=readonly CC=$tuple-gcc \
			PKG_CONFIG_LIBDIR="$sysroot/usr/lib/$tuple/pkgconfig" PKG_CONFIG_SYSROOT_DIR="$sysroot" \
			CGO_CFLAGS="-O2 -I$sysroot/usr/include" CGO_LDFLAGS="-L$sysroot/usr/lib/$tuple"
		go build -C "$(go list -m -f '{{.Dir}}' github.com/opencontainers/runc)" "${flags[@]}" -o "$1/runc" .
		go build "${flags[@]}" -o "$1/resident" ./runtime/runc/resident
	)
}

build() { GOARCH=$arch go build -trimpath -buildvcs=false "$@"; }

# skeind embeds programs that are built for one architecture. A cross-build therefore uses a copy of
# the sources, so that it does not overwrite the embedded programs in this checkout.
mkdir -p "$work/bin"
if [[ $arch == "$host" ]]; then
	cp "$bin/skeind" "$bin/skein" "$work/bin/"
else
	mkdir -p "$work/payload"
	cross_runc "$work/payload"
	build -ldflags '-s -w' -o "$work/payload/skeeper" ./runtime/shim/skeeper
	build -ldflags '-s -w' -o "$work/payload/demo" ./runtime/image/demo
	mkdir "$work/src"
	cp -r go.mod go.sum install.go install.sh agent cli consensus internal proto runtime "$work/src/"
	files=$work/src/agent/skeind/payload/files
	go run -buildvcs=false ./runtime/image/demo/mkimage "$work/payload/demo" "$arch" "$files/demo.tar.zst"
	zstd -q -f -19 -T1 --output-dir-flat "$files" "$work"/payload/{runc,resident,skeeper}
	ldflags="-s -w -X main.version=$version -X github.com/skein-dev/skein/cli.version=$version"
	(cd "$work/src" && build -ldflags "$ldflags" -o "$work/bin/" ./agent/skeind ./cli/skein)
fi

root=$work/root
install -D -m 0755 -t "$root/usr/bin" "$work/bin/skeind" "$work/bin/skein"
install -D -m 0644 -t "$root/usr/lib/systemd/system" agent/skeind/skein.service
install -D -m 0644 cli/completion/skein.bash "$root/usr/share/bash-completion/completions/skein"
install -D -m 0644 cli/completion/skein.zsh "$root/usr/share/zsh/vendor-completions/_skein"
install -D -m 0644 cli/completion/skein.fish "$root/usr/share/fish/vendor_completions.d/skein.fish"
install -d "$root/usr/share/man/man1" "$root/usr/share/man/man8"
go run -buildvcs=false ./cli/man | gzip -9n >"$root/usr/share/man/man1/skein.1.gz"
"$bin/skeind" man | gzip -9n >"$root/usr/share/man/man8/skeind.8.gz"
install -D -m 0644 $here/default "$root/usr/share/doc/skein/default"
install -D -m 0644 $here/needrestart.conf "$root/usr/share/skein/needrestart.conf"
install -D -m 0644 $here/skein.rules "$root/usr/lib/udev/rules.d/85-skein.rules"
manual=$root/usr/share/doc/skein
cp -R docs/. CHANGELOG.md SECURITY.md "$manual"
# These two files are next to the manual here, and links to the sources become plain text.
sed -i -E 's#\]\(docs/#](#g' "$manual"/{CHANGELOG,SECURITY}.md
sed -i -E 's#\]\(\.\./(CHANGELOG|SECURITY)\.md#](\1.md#g; s#\[([^]]*)\]\(\.\./[^)]*\)#\1#g' "$manual"/*.md
sed -i -E 's#\]\(\.\./\.\./(CHANGELOG|SECURITY)\.md#](../\1.md#g; s#\[([^]]*)\]\(\.\./\.\./[^)]*\)#\1#g' "$manual"/*/*.md
cat NOTICE LICENSE >"$root/usr/share/doc/skein/copyright"
chmod -R u=rwX,go=rX "$root"

# The archive is installed in /usr/local, and the package in /usr.
mkdir -p "$out"
rm -f "$out"/skein_*_"$arch".deb "$out"/skein-*-linux-"$arch".tar.gz # left over from earlier versions
name=skein-${version#v}-linux-$arch
tar -C "$root/usr" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
	--transform "s|^\.|$name|" -cf - . | gzip -n $gzip_level >"$out/$name.tar.gz"

sed -i 's|/usr/local/bin|/usr/bin|' "$root/usr/lib/systemd/system/skein.service"
# This is not a conffile, because "skein cluster upgrade" cannot rebuild a package that has one.
install -d -m 0755 "$root"/etc{,/needrestart{,/conf.d}}
mv "$root/usr/share/skein/needrestart.conf" "$root/etc/needrestart/conf.d/skein.conf"
rmdir "$root/usr/share/skein"
install -d "$root/DEBIAN"
install -m 0755 $here/postinst $here/prerm $here/postrm "$root/DEBIAN/"
cat >"$root/DEBIAN/control" <<END
Package: skein
Version: $debian
Architecture: $arch
Maintainer: The skein authors
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f1)
Depends: e2fsprogs
Recommends: ca-certificates
Section: admin
Priority: optional
Description: container orchestrator for small clusters
 skein runs Kubernetes manifests and Compose files on 1 to 50 nodes. Each node
 runs one agent, skeind, and needs no etcd, container daemon or network plugin.
 This package also contains the command-line client, skein.
END
dpkg-deb --root-owner-group "${deb_flags[@]}" --build "$root" "$out/skein_${debian}_$arch.deb" >/dev/null
ls "$out/$name.tar.gz" "$out/skein_${debian}_$arch.deb"
