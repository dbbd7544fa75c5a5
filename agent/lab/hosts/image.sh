#!/usr/bin/env bash
# image.sh DIR builds the root file system of lab hosts in DIR, from the machine's package mirror.
# It does nothing if this version of the script has already built DIR. Run it as root.
set -euo pipefail
out=$(realpath -m "$1")
stamp=$(sha256sum <"$0")
[[ $(cat "$out/.made" 2>/dev/null) != "$stamp" ]] || exit 0
mkdir -p "${out%/*}"
root=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"

. /etc/os-release
sources=/etc/apt/sources.list.d/debian.sources
[[ -s $sources ]] || sources=/etc/apt/sources.list

mmdebstrap --quiet --variant=minbase \
	--include=systemd-sysv,dbus,openssh-server,sudo,ufw,nftables,iproute2,netbase,procps,e2fsprogs,curl,ca-certificates \
	--aptopt='Acquire::Retries "3"' \
	--dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
	"$VERSION_CODENAME" "$root" "$sources"

# Each host gets its own identity. Hosts reach neither a name server nor a mirror.
rm -f "$root"/etc/ssh/ssh_host_* "$root"/etc/apt/sources.list "$root"/etc/apt/sources.list.d/* "$root/var/lib/dbus/machine-id"
: >"$root/etc/machine-id"
: >"$root/etc/resolv.conf"
: >"$root/etc/fstab"
mkdir -p "$root/var/log/journal"

chroot "$root" useradd --create-home --shell /bin/bash --password '*' admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/admin"
chmod 440 "$root/etc/sudoers.d/admin"
echo 'AuthorizedKeysFile .ssh/authorized_keys /etc/ssh/authorized_keys' >"$root/etc/ssh/sshd_config.d/lab.conf"
# Changing the login UID needs a capability that hosts lack.
sed -i /pam_loginuid/d "$root/etc/pam.d/sshd"

for unit in console-getty.service getty-static.service apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer e2scrub_reap.service \
	fstrim.timer dpkg-db-backup.timer systemd-binfmt.service systemd-pstore.service proc-sys-fs-binfmt_misc.automount \
	dev-hugepages.mount sys-fs-fuse-connections.mount sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount; do
	ln -sf /dev/null "$root/etc/systemd/system/$unit"
done

echo "$stamp" >"$root/.made"
rm -rf --one-file-system "$out"
mv "$root" "$out"
