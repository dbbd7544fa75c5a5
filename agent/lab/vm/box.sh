#!/usr/bin/env bash
# box.sh NAME builds a vagrant-libvirt box from Debian packages and adds it to VAGRANT_HOME. Its VMs
# use software emulation. Run it as root.
set -euo pipefail
export LC_ALL=C
name=$1
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

. /etc/os-release
sources=/etc/apt/sources.list.d/debian.sources
[[ -s $sources ]] || sources=/etc/apt/sources.list
packages=systemd-sysv,udev,dbus,kmod,e2fsprogs,procps,netbase,ifupdown,isc-dhcp-client,iproute2,openssh-server,sudo,linux-image-cloud-amd64,initramfs-tools,zstd

# The initramfs holds only the modules needed to find the disk, because unpacking more is slow under
# emulation.
root=$work/root
mkdir "$root"
mmdebstrap --variant=minbase --format=tar --include="$packages" \
	--essential-hook='mkdir -p "$1/etc/initramfs-tools/conf.d" "$1/usr/share/initramfs-tools/modules.d"' \
	--essential-hook='echo MODULES=list >"$1/etc/initramfs-tools/conf.d/vm"' \
	--essential-hook='printf "%s\n" virtio_pci virtio_blk ext4 crc32c_generic >"$1/usr/share/initramfs-tools/modules.d/vm"' \
	--aptopt='Acquire::Retries "3"' --dpkgopt=force-unsafe-io "$VERSION_CODENAME" - "$sources" | tar -C "$root" --numeric-owner -x
rm -rf "$root"/usr/share/{doc,locale,man}/*

cat >"$root/etc/network/interfaces" <<-END
	auto lo
	iface lo inet loopback
	allow-hotplug eth0
	iface eth0 inet dhcp
END
echo debian >"$root/etc/hostname"
printf '127.0.0.1 localhost\n127.0.1.1 debian\n' >"$root/etc/hosts"
: >"$root/etc/fstab"
: >"$root/etc/machine-id" # each VM generates its own
: >"$root/etc/resolv.conf"
for unit in apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer; do ln -sf /dev/null "$root/etc/systemd/system/$unit"; done

ssh-keygen -q -t ed25519 -N '' -C "$name" -f "$work/key"
chroot "$root" useradd --create-home --shell /bin/bash vagrant
echo 'vagrant ALL=(ALL:ALL) NOPASSWD:ALL' >"$root/etc/sudoers.d/vagrant"
install -d -m 0700 "$root/home/vagrant/.ssh"
install -m 0600 "$work/key.pub" "$root/home/vagrant/.ssh/authorized_keys"
chroot "$root" chown -R vagrant:vagrant /home/vagrant

cd "$work"
mv root/boot/vmlinuz-* kernel
mv root/boot/initrd.img-* initrd
truncate -s 5G disk
mke2fs -q -t ext4 -d root disk
qemu-img convert -f raw -O qcow2 disk box.img
echo '{"provider":"libvirt","format":"qcow2","virtual_size":5}' >metadata.json
cat >Vagrantfile <<-'END'
	Vagrant.configure("2") do |config|
	  config.ssh.private_key_path = File.expand_path("key", __dir__)
	  config.ssh.insert_key = false
	  config.ssh.connect_timeout = 120
	  config.vm.boot_timeout = 1800
	  config.vm.provider :libvirt do |domain|
	    domain.driver = "qemu" # software emulation
	    domain.cpu_mode = "custom"
	    domain.cpu_model = "Westmere"
	    domain.graphics_type = "none"
	    domain.disk_driver cache: "unsafe"
	    domain.kernel = File.expand_path("kernel", __dir__)
	    domain.initrd = File.expand_path("initrd", __dir__)
	    domain.cmd_line = "root=/dev/vda rw quiet net.ifnames=0 mitigations=off systemd.default_timeout_start_sec=1800"
	  end
	end
END
tar -cf skein.box metadata.json Vagrantfile box.img kernel initrd key
vagrant box add --force --provider libvirt --name "$name" skein.box
