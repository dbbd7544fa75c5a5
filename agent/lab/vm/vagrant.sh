#!/usr/bin/env bash
# What `make vagrant-test` runs: the Vagrantfile as docs/start/install.md has it, with a machine
# that is emulated in software, or NODES of them. vagrant, libvirt and the machines live in
# namespaces of their own, and end with them.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../../.."
here=agent/lab/vm
cache=$PWD/.cache/vagrant-test
box=skein-emulated
export VAGRANT_HOME=$cache/home VAGRANT_DEFAULT_PROVIDER=libvirt VAGRANT_CHECKPOINT_DISABLE=1

# --- outside: the box, made once, and what the machine gets ------------------------

if [[ ${1-} != apart ]]; then
	made=$cache/$(sha256sum $here/box.sh | cut -c1-12)
	if [[ ! -e $made ]]; then
		echo "making the box of Debian packages (once)"
		rm -rf --one-file-system "$cache"
		mkdir -p "$cache"
		bash $here/box.sh $box >"$cache.log" 2>&1 || { tail -n 30 "$cache.log" >&2; exit 1; }
		touch "$made"
	fi
	work=$(mktemp -d)
	trap 'rm -rf --one-file-system "$work"' EXIT

	# As after a clone and "make package", in a folder of its own.
	mkdir -p "$work/skein/bin/package"
	cp Vagrantfile "$work/skein/"
	cp bin/skein "$work/skein/bin/"
	cp bin/package/skein_*_"$(dpkg --print-architecture)".deb "$work/skein/bin/package/"
	bash $here/next.sh "$work"/skein/bin/package/*.deb "$work/next.deb"

	unshare --mount --net --pid --fork --kill-child --mount-proc bash $here/vagrant.sh apart "$work"
	exit
fi

# --- apart: libvirt, then what a user types ----------------------------------------

work=$2
finish() {
	code=$?
	trap - EXIT
	if ((code != 0)); then
		echo "vagrant-test: failed; the last words of libvirt:" >&2
		tail -n 10 "$work/libvirtd.log" >&2 || true
	fi
	exit "$code"
}
trap finish EXIT
trap 'exit 130' INT TERM

ip link set lo up
mount -t sysfs sysfs /sys
cp -r /etc/libvirt "$work/etc"
rm -rf "$work/etc/qemu/networks"
mkdir -p "$work"/{var/images,cache,run} /{run,var/cache,var/lib}/libvirt
cat >>"$work/etc/qemu.conf" <<'END'
user = "root"
group = "root"
security_driver = "none"
remember_owner = 0
stdio_handler = "file"
cgroup_controllers = []
namespaces = []
END
mount --bind "$work/etc" /etc/libvirt
mount --bind "$work/run" /run/libvirt
mount --bind "$work/cache" /var/cache/libvirt
mount --bind "$work/var" /var/lib/libvirt
printf 'auth_unix_rw = "none"\nauth_unix_ro = "none"\n' >"$work/libvirtd.conf"
libvirtd --config "$work/libvirtd.conf" >"$work/libvirtd.log" 2>&1 &

fail() { echo "vagrant-test: $1" >&2; exit 1; }
# await TEXT COMMAND… waits for the command to succeed.
await() {
	local end=$((SECONDS + 900)) text=$1
	shift
	until "$@"; do
		((SECONDS < end)) || fail "in vain: $text"
		sleep 1
	done
}
type() {
	printf '\n%4d s  $ %s\n' "$SECONDS" "$*"
	"$@"
}
vagrant() { command vagrant --no-tty "$@"; } # which draws no progress
answers() { virsh --connect qemu:///system list >/dev/null 2>&1; }
await "libvirt was to answer" answers

cd "$work/skein"
export NODES=${NODES:-1} VM_BOX=$box VM_CPUS=1 SKEIN_CONFIG=.vagrant/skein.json

# A disk that is slow, as emulated ones are, is told beside Ready.
ready() { [[ $(bin/skein get nodes --no-headers 2>/dev/null | awk '$2 ~ /^Ready/' | wc -l) == "$NODES" ]]; }
serves() { [[ $(bin/skein get deploy web -o json 2>/dev/null | jq .status.readyReplicas) == 3 ]]; }
whole() {
	await "all machines were to be ready" ready
	await "web was to have three Pods again" serves
}
# runs prints each container with when it was started, which a restart changes.
runs() { bin/skein get pods -o json | jq -r '.items[] | .metadata.name + " " + .status.containerStatuses[0].state.running.startedAt' | sort; }

type vagrant up
await "all machines were to be ready" ready
type bin/skein status
type bin/skein run web --image skein/demo:v1 --replicas 3 --port 8080 --timeout 15m

before=$(runs)
rm bin/package/*
cp "$work/next.deb" "bin/package/skein_next_$(dpkg --print-architecture).deb"
type vagrant provision
whole
[[ $(runs) == "$before" ]] || fail "an upgrade by the package ended a container: $before, then $(runs)"
versions=$(bin/skein get nodes -o json | jq -r '.items[].status.nodeInfo.kubeletVersion' | sort -u)
[[ $versions == next ]] || fail "the new package was to be in use, not: $versions"

type vagrant halt
type vagrant up
whole

if ((NODES > 1)); then
	type vagrant destroy -f n2
	type vagrant up n2
	whole
fi
if ((NODES > 2)); then # of two machines only the first one votes
	type vagrant destroy -f n1
	type vagrant up
	whole # of another cluster web would not be known
fi

type vagrant destroy -f
[[ -z $(virsh --connect qemu:///system list --all --name) ]] || fail "machines are left"
printf '\nvagrant-test: all of it worked, in %d s\n' "$SECONDS"
