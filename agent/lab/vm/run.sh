#!/usr/bin/env bash
# `make vm-test` runs this script. It boots Debian with cgroup v2 and systemd under software
# emulation, and runs guest.sh in the VM. It prints one line per check, and exits 0 only if all
# checks ran and passed.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../../.."
here=agent/lab/vm
cache=.cache/vm
limit=${VM_LIMIT:-7200} # how long the VM may run, in seconds
only=${VM_ONLY:-all}    # or: service, database, mirror, freeze, lab, copy, nfs, runtime, crowded
# These packages depend on cgroups, nftables or quotas. The others would take an hour to emulate.
kernel_packages=$(echo ./agent/network/hostfirewall ./runtime/{firewall,floating,loadbalancer,network,overlay,preflight,relay,runc/...,shim/...,volume,volume/mirror/blockdev})

# The part "crowded" has a system of its own, so "all" does not include it. Its network interface
# leads to a hub without other ports.
system=minimal network=(-nic none)
if [[ $only == crowded ]]; then
	system=crowded network=(-netdev 'hubport,id=uplink,hubid=0' -device 'virtio-net-pci,netdev=uplink,romfile=')
fi
# So has "freeze". User namespaces need Linux 6.3, and bdev_allow_write_mounted needs Linux 6.8.
parameters=vmtest.only=$only
if [[ $only == freeze ]]; then
	system=recent
	parameters+=' bdev_allow_write_mounted=0'
fi

key=$system/$(cat $here/image.sh $here/*.service | sha256sum | cut -c1-12)
if [[ ! -f $cache/$key/root.img ]]; then
	echo "building the VM image from Debian packages (first run only)"
	rm -rf "${cache:?}/$system"
	mkdir -p "$cache"
	bash $here/image.sh "$cache/$key" $system >"$cache/image.log" 2>&1 || { tail -n 30 "$cache/image.log" >&2; exit 1; }
fi

work=$(mktemp -d)
qemu=
finish() {
	code=$?
	trap - EXIT INT TERM
	[[ -z $qemu ]] || kill "$qemu" 2>/dev/null || true
	[[ ! -f $work/console.1 ]] || cat "$work"/console.* >$cache/console.log
	if ((code != 0)) && [[ -f $work/console.1 ]]; then
		echo "end of the VM's console output (full log: $cache/console.log):" >&2
		tail -n 40 $cache/console.log | tr -d '\r' >&2
	fi
	rm -rf "$work"
	exit "$code"
}
trap finish EXIT
trap 'exit 130' INT TERM

# The second disk holds skein's package, a package to upgrade to, a PostgreSQL image, the compiled
# runtime tests, and the programs that those tests would otherwise build.
in=$work/in
mkdir -p "$in/bin" "$in/built" "$in/src"
build() { CGO_ENABLED=0 go build -trimpath -buildvcs=false "$@"; }
cp bin/skeind bin/skein bin/payload/{runc,resident} "$in/bin/"
cp bin/package/skein_*_"$(dpkg --print-architecture)".deb "$in/skein.deb"
[[ $only != all && $only != service ]] || bash $here/next.sh "$in/skein.deb" "$in/skein-next.deb"
if [[ $only == all || $only == database || $only == crowded ]]; then
	bash agent/lab/images/build.sh .cache/images
	bash $here/postgres.sh .cache/images/postgres.tar "$in/postgres.tar"
	cp $here/*.yaml "$in/"
fi
tests=
if [[ $only == all || $only == runtime ]]; then
	build -ldflags '-s -w' -o "$in/built/skeeper" ./runtime/shim/skeeper
	build -ldflags '-s -w' -o "$in/built/prog" ./runtime/runc/testdata/prog
	build -ldflags '-s -w' -o "$in/built/copy" ./runtime/runc/testdata/copy
	go list -deps ./runtime/shim/skeeper >"$in/built/deps"
	tests=$(go list -tags kernel -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ${VM_TESTS:-$kernel_packages})
fi
for dir in $tests; do
	dir=${dir#*/skein/}
	mkdir -p "$in/src/$dir"
	CGO_ENABLED=0 go test -c -tags kernel -trimpath -buildvcs=false -ldflags '-s -w' -o "$in/src/$dir/test" "./$dir"
	find "$dir" -name testdata -prune -exec cp -r --parents {} "$in/src/" \;
done
echo "${VM_RUN:-.}" >"$in/run" # pattern for -test.run
cp $here/{guest.sh,mirror.sh,freeze.sh,crowded.sh,go} "$in/"
truncate -s 2G "$work/in.img"
mke2fs -q -t ext4 -d "$in" "$work/in.img"
rm -rf "$in"

# The VM has one CPU, because emulated CPUs that wait for each other stall on a busy host. Writes go
# to an overlay, so the cached image does not change.
qemu-img create -q -f qcow2 -F raw -b "$PWD/$cache/$key/root.img" "$work/root.qcow2"
mkfifo "$work/results"
SECONDS=0

# boot runs the VM until it shuts down or reboots. Each boot uses a new QEMU process, because
# emulation is many times slower in memory that has held code before. On a newer CPU model, Linux
# and Go copy memory with an instruction that QEMU emulates one byte at a time.
boot() {
	exec timeout "$((limit - SECONDS))" qemu-system-x86_64 -nodefaults -no-user-config -no-reboot -display none \
		-machine "q35,accel=${VM_ACCEL:-tcg}" -cpu Westmere -smp "${VM_CPUS:-1}" -m 4096 "${network[@]}" \
		-kernel "$cache/$key/vmlinuz" -initrd "$cache/$key/initrd" \
		-append "root=/dev/vda rw console=ttyS0 quiet systemd.show_status=0 mitigations=off panic=-1 net.ifnames=0 $parameters" \
		-drive "file=$work/root.qcow2,if=virtio,format=qcow2,cache=unsafe" \
		-drive "file=$work/in.img,if=virtio,format=raw,readonly=on" \
		-device virtio-rng-pci \
		-serial "file:$work/console.$1" -serial "file:$work/results" </dev/null >/dev/null
}
(
	exec 4>"$work/results" # keep the pipe open across boots
	trap 'kill "$pid" 2>/dev/null; exit 1' TERM
	for i in 1 2 3 4 5; do
		[[ ! -f $work/finished ]] && ((SECONDS < limit)) || break
		boot "$i" &
		pid=$!
		wait "$pid" || break
	done
) &
qemu=$!

# Each line is "ok DESCRIPTION", "FAIL DESCRIPTION", "# comment" or, at the end, "done".
passed=0 failed=0 complete=
while IFS= read -r line; do
	line=${line%$'\r'}
	case $line in
	'ok '*) passed=$((passed + 1)) ;;
	'FAIL '*) failed=$((failed + 1)) ;;
	done) complete=1; touch "$work/finished"; break ;;
	esac
	printf '%4d s  %s\n' "$SECONDS" "$line"
done <"$work/results"
printf 'vm-test: %d passed, %d failed in %d s\n' "$passed" "$failed" "$SECONDS"
[[ ! $complete ]] || timeout 20 tail --pid="$qemu" -f /dev/null || true # the VM is shutting down
[[ $complete ]] || { echo "vm-test: the VM exited or timed out ($limit s) before the test finished" >&2; exit 1; }
((failed == 0))
