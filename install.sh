#!/bin/sh
# Installs or upgrades skein from a package or an archive that "make release" built.
set -eu

usage() {
	cat <<'END'
Usage: install.sh [--sha256 SUM] [--prefix DIR] PATH-OR-URL

Installs skein from a .deb package or a .tar.gz archive. A running agent is upgraded without
restarting its containers. A stopped agent is not started.

  --sha256 SUM   Expected SHA-256 checksum. By default it is read from the file SHA256SUMS
                 next to the package. Required for http:// URLs.
  --prefix DIR   Unpack an archive into DIR instead of /usr/local, and do not set up the
                 systemd service.
END
}

fail() {
	echo "install.sh: $*" >&2
	exit 1
}

usage_error() {
	echo "install.sh: $*" >&2
	usage >&2
	exit 2
}

# fetch SOURCE FILE copies a local file or downloads a URL. HTTPS never redirects to HTTP.
fetch() {
	case $1 in
	http://* | https://*)
		command -v curl >/dev/null || fail "curl is required to download $1"
		protocols='=https'
		case $1 in http://*) protocols='=http,https' ;; esac
		curl --fail --silent --show-error --location --proto-redir "$protocols" \
			--connect-timeout 30 --speed-limit 1 --speed-time 60 --output "$2" "$1"
		;;
	*) cp -- "$1" "$2" ;;
	esac
}

verify_checksum() {
	if [ -z "$expected" ]; then
		case $location in
		*/*) sums=${location%/*}/SHA256SUMS ;;
		*) sums=SHA256SUMS ;;
		esac
		if ! fetch "$sums" "$work/SHA256SUMS" 2>/dev/null; then
			echo "install.sh: warning: cannot read $sums; the checksum was not verified" >&2
			return
		fi
		expected=$(tr -d '\r' <"$work/SHA256SUMS" |
			name=$name awk '$2 == ENVIRON["name"] || $2 == "*" ENVIRON["name"] { print $1; exit }')
		[ -n "$expected" ] || fail "$sums does not list $name; pass --sha256"
	fi
	if command -v sha256sum >/dev/null; then
		actual=$(sha256sum <"$file")
	else
		actual=$(shasum -a 256 <"$file")
	fi
	actual=${actual%% *}
	[ "$actual" = "$(echo "$expected" | tr A-F a-f)" ] ||
		fail "checksum mismatch for $name: got $actual, want $expected"
}

require_root() {
	[ "$(id -u)" = 0 ] || fail "must be run as root"
}

install_package() {
	[ -z "$prefix" ] || fail "--prefix requires a .tar.gz archive"
	command -v dpkg >/dev/null || fail "this system has no dpkg; install the .tar.gz archive instead"
	require_root
	# dpkg does not install dependencies, and minimal systems lack this one.
	dpkg --status e2fsprogs 2>/dev/null | grep -q '^Status: .* installed$' ||
		fail 'the package needs e2fsprogs; run "apt-get install e2fsprogs" and try again'
	dpkg --install "$file"
}

install_archive() {
	[ -n "$prefix" ] || require_root
	root=$work/root
	mkdir "$root"
	tar -C "$root" --strip-components=1 --no-same-owner -xzf "$file" || fail "cannot unpack $name"
	[ -f "$root/bin/skein" ] || fail "$name is not a skein archive"
	target=${prefix:-/usr/local}
	if [ -z "$prefix" ] && [ -f "$root/bin/skeind" ] && [ -e /usr/bin/skeind ]; then
		fail "skein is already installed from a package; upgrade it with the .deb file"
	fi

	# Check the architecture in the target directory, because /tmp may be mounted noexec.
	mkdir -p "$target/bin"
	probe=$target/bin/.skein.probe
	cp "$root/bin/skein" "$probe"
	"$probe" version --client >/dev/null 2>&1 ||
		fail "$name does not run on this system ($(uname -sm))"

	# Replace each file by renaming, because a running program cannot be overwritten.
	(cd "$root" && find . -type f) | while read -r path; do
		mkdir -p "$target/${path%/*}"
		cp -p "$root/$path" "$target/$path.new"
		mv -f "$target/$path.new" "$target/$path"
	done
	echo "Installed $name in $target."
	if [ -z "$prefix" ] && [ -f "$root/bin/skeind" ]; then
		set_up_service
	fi
}

# set_up_service does for an archive what the package's postinst script does.
set_up_service() {
	install -d -m 0700 /etc/skein
	[ -e /etc/default/skein ] || install -D -m 0644 "$root/share/doc/skein/default" /etc/default/skein
	if [ -f "$root/share/skein/needrestart.conf" ]; then # missing from earlier releases
		install -D -m 0644 "$root/share/skein/needrestart.conf" /etc/needrestart/conf.d/skein.conf
	fi
	if [ ! -d /run/systemd/system ]; then
		echo "systemd is not running. Start the agent with 'skeind run', or upgrade it with 'skeind reload'."
		return
	fi
	systemctl daemon-reload
	if [ -n "${SKEIN_SUPERVISED_UPGRADE:-}" ]; then
		: # the caller reloads the agent, and watches it
	elif systemctl is-active --quiet skein; then
		systemctl reload skein || fail "the previous version is still running; see: journalctl -u skein"
	else
		echo "Edit /etc/default/skein to create or join a cluster, then run: systemctl enable --now skein"
		if command -v dockerd >/dev/null; then
			echo "Docker's firewall rules block Pods. Also set SKEIN_MANAGE_FIREWALL=true there."
		fi
	fi
}

source='' expected='' prefix='' probe=''
while [ $# -gt 0 ]; do
	case $1 in
	-h | --help) usage; exit 0 ;;
	--sha256 | --prefix)
		[ $# -ge 2 ] || usage_error "$1 requires a value"
		option=$1=$2
		shift 2
		set -- "$option" "$@"
		continue
		;;
	--sha256= | --prefix=) usage_error "${1%=} requires a value" ;;
	--sha256=*) expected=${1#*=} ;;
	--prefix=*) prefix=${1#*=} ;;
	-*) usage_error "unknown option $1" ;;
	*)
		[ -z "$source" ] || usage_error "expected one package, got $source and $1"
		source=$1
		;;
	esac
	shift
done
[ -n "$source" ] || usage_error "no package specified"

location=$source
case $source in
http://* | https://*) location=${source%%\?*} ;;
*) [ -f "$source" ] || fail "$source: no such file" ;;
esac
case $source in
http://*) [ -n "$expected" ] || fail "http:// is not authenticated; use https:// or pass --sha256" ;;
esac
name=${location##*/}
case $name in
*.deb) installer=install_package ;;
*.tar.gz) installer=install_archive ;;
*) fail "$name is neither a .deb package nor a .tar.gz archive" ;;
esac

umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"; [ -z "$probe" ] || rm -f "$probe"' EXIT
trap 'exit 130' INT TERM
file=$work/$name
fetch "$source" "$file" || fail "cannot read $source"
verify_checksum
$installer
