#!/usr/bin/env bash
# "make package-test" runs this script. It installs skein on two minimal Debian systems, each in its
# own namespaces. The first round uses install.sh, with the package on one host and the archive on
# the other. The second round uses "go install" in a clone of a git URL. In each round, the hosts
# form a cluster and run an application. A third system then gets the package or the build, and runs
# the tutorial.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../../.."
cache=$PWD/.cache/package-test
group=skein-package-test-$$
work=$(mktemp -d)
declare -A pids=()

halt() {
	local pid dir
	for pid in "${pids[@]}"; do kill -KILL "$pid" 2>/dev/null || true; done
	pids=()
	wait
	for dir in /sys/fs/cgroup/"$group" /sys/fs/cgroup/*/"$group"; do
		[[ ! -d $dir ]] || find "$dir" -depth -type d -exec rmdir {} + 2>/dev/null || true
	done
}
finish() {
	code=$?
	trap - EXIT
	if ((code != 0)); then
		echo "package-test: failed. The end of each log:" >&2
		tail -n 15 "$work"/*.log >&2 || true
	fi
	halt
	rm -rf --one-file-system "$work"
	exit "$code"
}
trap finish EXIT
trap 'exit 130' INT TERM
step() { printf '%4d s  %s\n' "$SECONDS" "$*"; }

. /etc/os-release
server=$cache/$VERSION_CODENAME.tar
workstation=$cache/$VERSION_CODENAME-workstation.tar

# create_system FILE PACKAGES writes a minimal Debian system to FILE, unless that exists.
create_system() {
	[[ ! -f $1 ]] || return 0
	step "create a minimal Debian system with $2 (cached)"
	mkdir -p "$cache"
	local sources=/etc/apt/sources.list.d/debian.sources
	[[ -s $sources ]] || sources=/etc/apt/sources.list
	mmdebstrap --quiet --variant=minbase --include="$2" "$VERSION_CODENAME" "$cache/new.tar" "$sources"
	mv "$cache/new.tar" "$1"
}
create_system "$server" e2fsprogs
create_system "$workstation" e2fsprogs,openssl,curl,iproute2 # only the test uses the last two
compgen -G "$cache/runc_*.deb" >/dev/null || (cd "$cache" && apt-get -qq download runc)

# boot NAME [SYSTEM] starts a host with its own file system, processes, network and host name. Its
# first process is a shell, which reaps orphans.
boot() {
	local name=$1 root=$work/$1 shell
	rm -rf --one-file-system "$root"
	mkdir -p "$root/.host"
	tar -C "$root" --numeric-owner --exclude='./dev/*' -xf "${2:-$server}"
	unshare --mount --net --uts --ipc --pid --fork --kill-child bash -ec '
		cd "$1"; hostname "$2"; echo "$2" >etc/hostname
		mount --bind . .
		cd "$1"
		mount -t proc proc proc
		mount -t sysfs sysfs sys
		mount --rbind /sys/fs/cgroup sys/fs/cgroup
		mount --rbind /dev dev
		mount -t tmpfs tmpfs run
		mount -t tmpfs tmpfs tmp
		pivot_root . .host
		cd /
		umount -l /.host
		: >/run/booted
		exec bash -c "sleep infinity & wait"' boot "$root" "$name" &
	shell=$!
	until pids[$name]=$(pgrep -P "$shell") && on "$name" test -e /run/booted 2>/dev/null; do sleep 0.1; done
}

# on NAME COMMAND… runs COMMAND on a host as root, with a clean environment.
on() {
	local pid=${pids[$1]}
	shift
	nsenter -t "$pid" -m -u -i -n -p -r -w -- env -i HOME=/root PATH=/root/go/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
		SKEIN_CGROUP_PARENT="/$group/$pid" "$@"
}

# connect links the two hosts with a veth pair.
connect() {
	ip link add eth0 netns "${pids[first]}" type veth peer name eth0 netns "${pids[other]}"
	local number=1 name
	for name in first other; do
		nsenter -t "${pids[$name]}" -n ip link set lo up
		nsenter -t "${pids[$name]}" -n ip address add "192.0.2.$number/24" dev eth0
		nsenter -t "${pids[$name]}" -n ip link set eth0 up
		number=$((number + 1))
	done
}

# await TEXT FILE waits until TEXT appears in the log FILE.
await() {
	for _ in $(seq 1200); do
		! grep -q -- "$1" "$2" || return 0
		sleep 0.1
	done
	echo "timed out waiting for: $1" >&2
	return 1
}

# smoke_test creates a two-node cluster with a Deployment and a Service.
smoke_test() {
	step "skeind run --init"
	on first skeind run --init --advertise 192.0.2.1 --demo-images >"$work/first.log" 2>&1 &
	await 'skeind run --join' "$work/first.log"
	local join
	join=$(grep -o 'skeind run --join.*' "$work/first.log")
	step "skeind run --join …"
	on other $join --advertise 192.0.2.2 >"$work/other.log" 2>&1 &
	for _ in $(seq 600); do
		[[ $(on first skein get nodes 2>/dev/null | grep -c ' Ready') != 2 ]] || break
		sleep 0.2
	done
	on first skein get nodes
	step "skein run web"
	on first skein run web --image skein/demo:v1 --replicas 6 --port 8080
	on first skein get pods -o wide
	[[ $(on first skein get pods -o wide | grep -c ' other ') -gt 0 ]] # the second node pulled the image from the first
	on first skein expose deploy/web --port 80 --type NodePort
	on first skein exec deploy/web -- /bin/demo ask --rate 20 --for 2s http://web/
	on first skein status
}

# install_file NAME FILE installs a package or an archive on a host.
install_file() {
	local name=$1 file=$2
	cp install.sh "$file" "$work/$name/root/"
	on "$name" sh /root/install.sh --sha256 "$(sha256sum <"$file" | cut -d' ' -f1)" "/root/${file##*/}"
	on "$name" test -s /etc/default/skein
	on "$name" test -s /etc/needrestart/conf.d/skein.conf
}

# install_build NAME installs the output of "go install", and Debian's runc, on a host.
install_build() {
	local name=$1 code=0 output
	mkdir -p "$work/$name/root/go"
	cp -r "$work/gobin" "$work/$name/root/go/bin"
	output=$(on "$name" skeind run --init --check 2>&1) || code=$?
	[[ $code == 2 && $output == *"without runc"* ]] || { echo "without runc: exit code $code, $output" >&2; exit 1; }
	cp "$cache"/runc_*.deb "$work/$name/root/runc.deb"
	on "$name" dpkg -i /root/runc.deb >/dev/null
}

# tutorial BIN MANUAL runs the tutorial in a lab on the host "reader", with the programs and the
# manual in those directories of the host. The checkout provides only the test, and the images that
# replace those of Docker Hub.
tutorial() {
	local dir=$work/reader/test test=TestFirstApplicationWithPostgreSQL
	step "the tutorial in $2, with the programs in $1"
	mkdir "$dir"
	cp -r --parents agent/lab/labtest/testdata/guides bin/payload/demo "$dir"
	cp .cache/images/postgres.tar "$work/labtest" "$dir"
	ln -s "$2" "$dir/docs"

	on reader ip link set lo up
	on reader env -C /test/agent/lab/labtest SKEIN_BIN="$1" SKEIN_IMAGES=/test SKEIN_LAB_NAME=package \
		/test/labtest -test.v -test.timeout 15m -test.run "^$test\$" 2>&1 | tee "$work/tutorial.out"
	grep -q "^--- PASS: $test " "$work/tutorial.out" # a pattern that matches no test also exits with 0
}

go test -c -vet=off -ldflags '-s -w' -tags lab,hosts -o "$work/labtest" ./agent/lab/labtest

step "install the package on one host and the archive on the other"
boot first
boot other
connect
package=$(ls bin/package/skein_*_"$(dpkg --print-architecture)".deb)
archive=$(ls bin/package/skein-*-linux-"$(dpkg --print-architecture)".tar.gz)
install_file first "$package"
install_file other "$archive"
smoke_test
step "apt-get remove stops the containers"
on first apt-get -qq remove -y skein >"$work/apt.log" 2>&1 || { cat "$work/apt.log"; exit 1; }
! on first sh -c 'readlink /proc/[0-9]*/exe' | grep -q demo || { echo "containers are still running" >&2; exit 1; }
on first test -d /var/lib/skein/identity
on first dpkg --purge skein >/dev/null
on first test ! -e /var/lib/skein
halt

boot reader "$workstation"
install_file reader "$package"
tutorial /usr/bin /usr/share/doc/skein
halt

step "go install from a git URL"
git clone -q --bare . "$work/skein.git"
commit=$(git rev-parse HEAD)
module=github.com/skein-dev/skein
git clone -q --depth 1 "file://$work/skein.git" "$work/clone"
GOBIN=$work/gobin go install -C "$work/clone" ./agent/skeind ./cli/skein ./runtime/shim/skeeper ./runtime/image/demo

# The form PACKAGE@VERSION cannot share the build cache, so it is resolved but not compiled.
GOBIN=$work/gobin GOFLAGS=-trimpath GOPRIVATE=$module CGO_ENABLED=0 \
	GIT_CONFIG_COUNT=2 GIT_CONFIG_KEY_0="url.file://$work/skein.git.insteadOf" GIT_CONFIG_VALUE_0="https://$module" \
	GIT_CONFIG_KEY_1=safe.directory GIT_CONFIG_VALUE_1='*' \
	bash -c 'cd / && go install -n "$@"' install $module/agent/skeind@"$commit" $module/cli/skein@"$commit" \
	$module/runtime/shim/skeeper@"$commit" $module/runtime/image/demo@"$commit" 2>"$work/module.log"

boot first
boot other
connect
install_build first
install_build other
smoke_test
halt

boot reader "$workstation"
install_build reader
cp -r "$work/clone/docs" "$work/reader/root"
tutorial /root/go/bin /root/docs
step "passed"
