#!/usr/bin/env bash
# `make arm64-test` runs this script. It boots Debian's arm64 kernel under software emulation, with
# only BusyBox and the contents of skein's arm64 package, and runs arm64-init.sh in the VM.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../../.."
here=agent/lab/vm
cache=.cache/vm-arm64
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

# The packages are only unpacked, because this host cannot run their scripts.
. /etc/os-release
system=$cache/$VERSION_CODENAME.tar
if [[ ! -f $system ]]; then
	echo "downloading the kernel and BusyBox from Debian (first run only)"
	mkdir -p $cache
	sources=/etc/apt/sources.list.d/debian.sources
	[[ -s $sources ]] || sources=/etc/apt/sources.list
	mmdebstrap --quiet --variant=extract --architectures=arm64 --skip=check/qemu \
		--include=busybox-static,linux-image-cloud-arm64 "$VERSION_CODENAME" "$cache/new.tar" "$sources"
	mv "$cache/new.tar" "$system"
fi

mkdir -p "$work"/{debian,root/{bin,sbin,lib,usr/sbin}}
tar -C "$work/debian" --exclude='./dev/*' -xf "$system"
root=$work/root
cp "$(find "$work/debian" -type f -path '*/bin/busybox')" "$root/bin/"
mv "$(find "$work/debian" -type d -path '*/lib/modules')" "$root/lib/"
depmod -b "$root" "$(ls "$root/lib/modules")"
dpkg-deb -x bin/package/skein_*_arm64.deb "$root"
install -m 0755 $here/arm64-init.sh "$root/init"
(cd "$root" && find . | cpio --quiet -o -H newc) >"$work/initrd"

timeout "${VM_LIMIT:-1200}" qemu-system-aarch64 -nodefaults -no-user-config -no-reboot -display none \
	-machine virt -cpu cortex-a72 -m 3072 -nic none -device virtio-rng-pci -serial stdio \
	-kernel "$work"/debian/boot/vmlinuz-* -initrd "$work/initrd" \
	-append 'console=ttyAMA0 quiet mitigations=off panic=-1' </dev/null | tr -d '\r' | tee "$work/console"
grep -qx 'arm64-test: passed' "$work/console"
