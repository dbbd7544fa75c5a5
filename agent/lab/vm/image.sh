#!/usr/bin/env bash
# image.sh DIR [SYSTEM] builds a Debian system from the host's package mirror, and writes
# DIR/root.img (ext4), DIR/vmlinuz and DIR/initrd. SYSTEM is "minimal", "recent" for one with
# Linux 6.12 or later, or "crowded" for one with the services of a stock server image. Run it as root.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
out=$1
system=${2:-minimal}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

. /etc/os-release
sources=/etc/apt/sources.list.d/debian.sources
[[ -s $sources ]] || sources=/etc/apt/sources.list

kernel=linux-image-cloud-amd64
if [[ $system == recent && $VERSION_CODENAME == bookworm ]]; then
	kernel=linux-image-6.12-cloud-amd64
fi
packages=systemd-sysv,udev,kmod,iproute2,nftables,iptables,netbase,procps,e2fsprogs,xfsprogs,busybox-static,tini,$kernel,initramfs-tools
masked='getty@tty1.service serial-getty@ttyS0.service serial-getty@ttyS1.service apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer dpkg-db-backup.timer'
if [[ $system == crowded ]]; then
	packages+=,dbus,apparmor,apparmor-profiles,needrestart,network-manager,systemd-oomd,udisks2,multipath-tools
else
	packages+=,nfs-kernel-server
	masked+=' fstrim.timer'
fi
mmdebstrap --quiet --variant=minbase --include="$packages" \
	--aptopt='Acquire::Retries "3"' \
	--dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
	--dpkgopt='path-exclude=/usr/share/doc/*' \
	"$VERSION_CODENAME" "$work/root.tar" "$sources"
mkdir "$work/root"
tar -C "$work/root" --numeric-owner -xf "$work/root.tar"
rm "$work/root.tar"

root=$work/root
echo vm >"$root/etc/hostname"
echo '127.0.0.1 localhost vm' >"$root/etc/hosts"
: >"$root/etc/fstab"
: >"$root/etc/machine-id" # generated at first boot, then kept
mkdir -p "$root/mnt/in" "$root/etc/systemd/system/multi-user.target.wants" "$root/var/log/journal"
cp "$here/vm-test.service" "$here/vm-net.service" "$root/etc/systemd/system/"
for unit in vm-test vm-net; do
	ln -s "../$unit.service" "$root/etc/systemd/system/multi-user.target.wants/$unit.service"
done
# The test starts these units when it needs them.
for unit in nfs-server.service rpcbind.service rpcbind.socket nfs-client.target; do
	rm -f "$root"/etc/systemd/system/*.wants/"$unit"
done
for unit in $masked; do
	ln -sf /dev/null "$root/etc/systemd/system/$unit"
done

mkdir -p "$out"
cp "$root"/boot/vmlinuz-* "$out/vmlinuz"
cp "$root"/boot/initrd.img-* "$out/initrd"
truncate -s 8G "$out/root.img.new"
mke2fs -q -t ext4 -L root -d "$root" "$out/root.img.new"
mv "$out/root.img.new" "$out/root.img"
