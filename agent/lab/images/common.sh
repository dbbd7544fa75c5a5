# The scripts that build images source this file with the arguments DIR and, optionally, a Debian
# release, which is the host's by default. It creates the layer "base" and defines the functions that
# add layers and write DIR/NAME.tar, in the format of "docker save". It exits if this version of the
# scripts has already built the images.
set -euo pipefail
. /etc/os-release
out=$(mkdir -p "$1" && cd "$1" && pwd)
suite=${2:-$VERSION_CODENAME}
made=$(cat "$0" "${BASH_SOURCE[0]}" | sha256sum)
[[ -f $out/made && $(<"$out/made") == "$made" ]] && exit 0
rm -f "$out"/*.tar "$out/made"

work=$(mktemp -d)
clean() {
	mountpoint -q "$work/root" && umount "$work/root"
	rm -rf "$work"
}
trap clean EXIT

# sources SUITE writes this host's Debian sources for another release, and prints the file's name.
sources() {
	local own=/etc/apt/sources.list.d/debian.sources file
	[[ -s $own ]] || own=/etc/apt/sources.list
	file=$work/$1.${own##*.}
	sed "s/$VERSION_CODENAME/$1/g" "$own" >"$file"
	echo "$file"
}

lean=(--dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/doc/*')

mkdir "$work"/{base,layers,root}
mmdebstrap --quiet --variant=minbase --aptopt='Acquire::Retries "3"' "${lean[@]}" \
	"$suite" "$work/base.tar" "$(sources "$suite")"
tar -C "$work/base" --numeric-owner -xpf "$work/base.tar"
rm -rf "$work"/base/{var/lib/apt/lists,var/cache/apt,dev}/*

# layer DIR FILE packs a directory reproducibly.
layer() {
	tar -C "$1" --sort=name --numeric-owner --mtime=@0 --xattrs --xattrs-exclude='trusted.*' -cf "$2" .
}
layer "$work/base" "$work/layers/base.tar"

# install NAME PACKAGE... installs packages on top of the base and saves the added files as a layer.
install() {
	local name=$1 upper=$work/$1
	shift
	mkdir -p "$upper" "$work/.$name"
	mount -t overlay -o "lowerdir=$work/base,upperdir=$upper,workdir=$work/.$name" overlay "$work/root"
	tar -C /etc/apt --exclude='sources.list*' -c . | tar -C "$work/root/etc/apt" -x
	cp /etc/resolv.conf "$work/root/etc/"
	mkdir -p "$work/root/usr/share/keyrings"
	cp --remove-destination /usr/share/keyrings/debian-archive-keyring.* "$work/root/usr/share/keyrings/"
	printf '#!/bin/sh\nexit 101\n' >"$work/root/usr/sbin/policy-rc.d" # do not start services
	chmod 755 "$work/root/usr/sbin/policy-rc.d"
	# shellcheck disable=SC2016
	unshare --mount --pid --fork sh -ec '
		root=$1; shift
		mount --bind /dev "$root/dev"
		mount -t proc proc "$root/proc"
		exec chroot "$root" /bin/sh -ec "
			export DEBIAN_FRONTEND=noninteractive LC_ALL=C
			apt-get -qq -o Acquire::Retries=3 update
			apt-get -qq -o DPkg::Options::=--force-unsafe-io install -y --no-install-recommends $*
			apt-get clean
			find /var/lib/apt/lists /var/cache/apt /var/log -type f -exec truncate -s 0 {} +"' sh "$work/root" "$@" >"$work/$name.log" 2>&1 </dev/null ||
		{ tail -n 20 "$work/$name.log" >&2; exit 1; }
	umount "$work/root"
	rm -rf "$upper"/{etc/apt,etc/resolv.conf,usr/sbin/policy-rc.d,usr/share/keyrings,dev,proc,run,tmp}
	if find "$upper" -type c | grep -q .; then # a whiteout; packages must only add files
		echo "$name removes files of the base:" >&2
		find "$upper" -type c >&2
		exit 1
	fi
	layer "$upper" "$work/layers/$name.tar"
}

# save NAME:TAG CONFIG LAYER... writes the archive.
save() {
	local ref=$1 config=$2 dir diffs=() files=()
	shift 2
	dir=$work/save
	rm -rf "$dir" && mkdir "$dir"
	for l in "$@"; do
		ln "$work/layers/$l.tar" "$dir/$l.tar"
		diffs+=("sha256:$(sha256sum <"$dir/$l.tar" | cut -d' ' -f1)")
		files+=("$l.tar")
	done
	jq -cn --argjson config "$config" --arg arch "$(dpkg --print-architecture)" --args '{
		architecture: $arch, os: "linux", created: "1970-01-01T00:00:00Z", config: $config,
		rootfs: {type: "layers", diff_ids: $ARGS.positional},
		history: [$ARGS.positional[] | {created: "1970-01-01T00:00:00Z"}]}' "${diffs[@]}" >"$dir/config.json"
	jq -cn --arg ref "$ref" --args '[{Config: "config.json", RepoTags: [$ref], Layers: $ARGS.positional}]' "${files[@]}" >"$dir/manifest.json"
	tar -C "$dir" -cf "$out/${ref%%:*}.tar" .
}

# The layer "logs" sends the web servers' logs to stdout and stderr.
mkdir -p "$work"/logs/var/log/{nginx,apache2}
for f in nginx/access.log apache2/access.log apache2/other_vhosts_access.log; do ln -s /dev/stdout "$work/logs/var/log/$f"; done
for f in nginx/error.log apache2/error.log; do ln -s /dev/stderr "$work/logs/var/log/$f"; done
layer "$work/logs" "$work/layers/logs.tar"
