#!/bin/busybox sh
# The first process of the VM that arm64.sh boots. It starts a single server and runs a Deployment.
set -eu
export HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin

# A container cannot pivot away from the initial RAM disk, so the system moves to a tmpfs first.
if [ ! -e /moved ]; then
	/bin/busybox --install -s
	mkdir /new
	mount -t tmpfs -o mode=755,size=80% root /new
	mv /lib /new/
	cp -a /bin /sbin /usr /init /new/
	: >/new/moved
	mkdir -p /new/dev
	mount -t devtmpfs dev /new/dev
	exec switch_root /new /init
fi

finish() {
	[ $? = 0 ] || { echo 'arm64-test: failed. The end of the log:'; tail -n 40 /agent.log; }
	poweroff -f
}
trap finish EXIT
step() {
	echo "\$ $*"
	"$@"
}

mkdir -p /proc /sys /run /tmp /etc /root /dev/pts
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t devpts devpts /dev/pts
modprobe -a virtio_pci virtio_rng veth || true # they may be built in
hostname arm
echo '127.0.0.1 localhost' >/etc/hosts
: >/etc/resolv.conf
ip link set lo up
ip link add type veth
ip address add 192.0.2.1/24 dev veth0
ip link set veth0 up
ip link set veth1 up

step uname -m
skeind run --init --advertise 192.0.2.1 --demo-images >/agent.log 2>&1 &
for _ in $(seq 120); do
	! skein get node arm 2>/dev/null | grep -q ' Ready' || break
	sleep 1
done
step skein version
step skein run web --image skein/demo:v1 --replicas 2 --port 8080 --ready /healthz --timeout 5m
step skein expose deploy/web --port 80
step skein get pods -o wide
step skein exec deploy/web -- /bin/demo ask --rate 2 --for 3s http://web/
step skein logs deploy/web
step skein delete deploy/web
echo 'arm64-test: passed'
