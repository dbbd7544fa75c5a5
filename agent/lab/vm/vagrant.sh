#!/usr/bin/env bash
# `make vagrant-test` runs this script. It uses the Vagrantfile as docs/start/lab.md describes,
# with NODES software-emulated VMs (default 1). Vagrant, libvirt and the VMs run in separate
# namespaces, and are destroyed together with those namespaces.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../../.."
here=agent/lab/vm
cache=$PWD/.cache/vagrant-test
box=skein-emulated
export VAGRANT_HOME=$cache/home VAGRANT_DEFAULT_PROVIDER=libvirt VAGRANT_CHECKPOINT_DISABLE=1

# --- on the host: build the box once, and prepare the VM's files ---

if [[ ${1-} != isolated ]]; then
	stamp=$cache/$(sha256sum $here/box.sh | cut -c1-12)
	if [[ ! -e $stamp ]]; then
		echo "building the box from Debian packages (first run only)"
		rm -rf --one-file-system "$cache"
		mkdir -p "$cache"
		bash $here/box.sh $box >"$cache.log" 2>&1 || { tail -n 30 "$cache.log" >&2; exit 1; }
		touch "$stamp"
	fi
	work=$(mktemp -d)
	trap 'rm -rf --one-file-system "$work"' EXIT

	# Reproduce the layout after a clone and "make package", in a temporary directory.
	mkdir -p "$work/skein/bin/package"
	cp Vagrantfile "$work/skein/"
	cp bin/skein "$work/skein/bin/"
	cp bin/package/skein_*_"$(dpkg --print-architecture)".deb "$work/skein/bin/package/"
	bash agent/lab/hosts/packages.sh "$work" next

	unshare --mount --net --pid --fork --kill-child --mount-proc bash $here/vagrant.sh isolated "$work"
	exit
fi

# --- in the namespaces: start libvirt, then run the user's commands ---

work=$2
finish() {
	code=$?
	trap - EXIT
	if ((code != 0)); then
		echo "vagrant-test: failed; end of the libvirt log:" >&2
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
		((SECONDS < end)) || fail "timed out waiting for $text"
		sleep 1
	done
}
type() {
	printf '\n%4d s  $ %s\n' "$SECONDS" "$*"
	"$@"
}
vagrant() { command vagrant --no-tty "$@"; } # no progress bars
answers() { virsh --connect qemu:///system list >/dev/null 2>&1; }
await "libvirt to respond" answers

cd "$work/skein"
export NODES=${NODES:-1} VM_BOX=$box VM_CPUS=1 SKEIN_CONFIG=.vagrant/skein.json

# The status column may also report a slow disk after "Ready". A slow disk is normal under
# emulation.
ready() { [[ $(bin/skein get nodes --no-headers 2>/dev/null | awk '$2 ~ /^Ready/' | wc -l) == "$NODES" ]]; }
serves() { [[ $(bin/skein get deploy web -o json 2>/dev/null | jq .status.readyReplicas) == 3 ]]; }
await_healthy() {
	await "all nodes to be ready" ready
	await "web to have three ready Pods" serves
}
# runs prints each container with its start time. A restart changes the start time.
runs() { bin/skein get pods -o json | jq -r '.items[] | .metadata.name + " " + .status.containerStatuses[0].state.running.startedAt' | sort; }

type vagrant up
await "all nodes to be ready" ready
type bin/skein status
type bin/skein run web --image skein/demo:v1 --replicas 3 --port 8080 --timeout 15m

before=$(runs)
rm bin/package/*
cp "$work"/next/*.deb bin/package/
type vagrant provision
await_healthy
[[ $(runs) == "$before" ]] || fail "the package upgrade restarted a container: $before, then $(runs)"
versions=$(bin/skein get nodes -o json | jq -r '.items[].status.nodeInfo.kubeletVersion' | sort -u)
[[ $versions == v98.0.0 ]] || fail "nodes run version $versions, want v98.0.0"

type vagrant halt
type vagrant up
await_healthy

if ((NODES > 1)); then
	type vagrant destroy -f n2
	type vagrant up n2
	await_healthy
fi
if ((NODES > 2)); then # with two nodes, only the first is a voter
	type vagrant destroy -f n1
	type vagrant up
	await_healthy # a new cluster would not have web
fi

type vagrant destroy -f
[[ -z $(virsh --connect qemu:///system list --all --name) ]] || fail "some VMs were not destroyed"
printf '\nvagrant-test: passed in %d s\n' "$SECONDS"
