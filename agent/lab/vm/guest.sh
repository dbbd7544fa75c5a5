#!/bin/bash
# Runs in the machine, once after every boot, and goes on where the boot before
# left off. It says a line for each check; see run.sh.
set -uo pipefail
export LC_ALL=C HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
in=/mnt/in
state=/var/lib/vm-test
mkdir -p $state
cd $state || exit 1

ok() { echo "ok $*"; }
fail() {
	echo "FAIL $*"
	echo "--- FAIL $*" >/dev/console
	{ systemctl status --no-pager skein; journalctl -q --no-pager -u skein -n 25; skein get pods -o wide; } >/dev/console 2>&1
}
# check WHAT COMMAND...: the command succeeds.
check() {
	local what=$1
	shift
	if "$@" >$state/out 2>&1; then ok "$what"; else
		fail "$what"
		sed 's/^/# /' $state/out | tail -n 8
	fi
}
# soon SECONDS COMMAND...: the command succeeds within so many.
soon() {
	local end=$((SECONDS + $1))
	shift
	until "$@" >$state/soon 2>&1; do
		((SECONDS < end)) || { cat $state/soon; echo "not so in time: $*"; return 1; }
		sleep 0.3
	done
}
same() { [[ $1 == "$2" ]] || { echo "before: $1"; echo "after:  $2"; return 1; }; }
differ() { [[ -n $2 && $1 != "$2" ]] || { echo "before and after: $1, $2"; return 1; }; }

main_pid() { systemctl show -p MainPID --value skein; }
agent_pid() { cat /var/lib/skein/keeper/agent.pid; }
# containers lists every process in a container, with when it started.
containers() {
	local pid
	find /sys/fs/cgroup/skein -name cgroup.procs -exec cat {} + 2>/dev/null | sort -n | while read -r pid; do
		echo "$pid@$(sed 's/.*) //' "/proc/$pid/stat" | cut -d' ' -f20)"
	done | paste -sd' '
}
ready() { [[ $(skein get pods --no-headers 2>/dev/null | awk '{split($2, r, "/")} r[1] == r[2] && $3 == "Running"' | wc -l) == "$1" ]]; }
restarts() { skein get pods --no-headers | awk '{ n += $4 } END { print n + 0 }'; }
group_of() { cut -d: -f3 "/proc/$1/cgroup"; }

install_skein() {
	check "apt installs the package" apt-get -qq install -y --no-install-recommends $in/skein.deb
	cat >/etc/default/skein <<-END
		SKEIN_INIT=true
		SKEIN_DEMO_IMAGES=true
		SKEIN_ADVERTISE=10.99.0.1
	END
	systemctl enable -q skein
}

# busybox_image writes FILE, as docker save would, with the machine's busybox.
busybox_image() {
	local dir
	dir=$(mktemp -d)
	mkdir -p "$dir/root/bin"
	cp /bin/busybox "$dir/root/bin/"
	local name
	for name in sh tail sleep cat; do ln -s busybox "$dir/root/bin/$name"; done
	tar -C "$dir/root" -cf "$dir/layer.tar" bin
	printf '{"architecture":"amd64","os":"linux","config":{"Cmd":["/bin/sh"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$(sha256sum "$dir/layer.tar" | cut -d' ' -f1)" >"$dir/config.json"
	echo '[{"Config":"config.json","RepoTags":["test/busybox:1"],"Layers":["layer.tar"]}]' >"$dir/manifest.json"
	tar -C "$dir" -cf "$1" manifest.json config.json layer.tar
	rm -rf "$dir"
}

# pod NAME MEMORY CPU COMMAND prints a Pod that is not started again.
pod() {
	cat <<-END
		apiVersion: v1
		kind: Pod
		metadata: {name: $1}
		spec:
		  restartPolicy: Never
		  terminationGracePeriodSeconds: 1
		  containers:
		  - name: main
		    image: test/busybox:1
		    command: [/bin/sh, -c, "$4"]
		    resources: {limits: {memory: $2, cpu: $3}}
	END
}

# spinner NAME REQUEST prints a Pod that takes all of the processor that it gets.
spinner() {
	cat <<-END
		---
		apiVersion: v1
		kind: Pod
		metadata: {name: $1}
		spec:
		  terminationGracePeriodSeconds: 1
		  containers:
		  - name: main
		    image: test/busybox:1
		    command: [/bin/sh, -c, "while :; do :; done"]
		    resources: {requests: {cpu: $2}}
	END
}

# used POD tells how much of the processor it has had, in microseconds.
used() { file_of "$1" cpu.stat | awk '$1 == "usage_usec" { print $2 }'; }

# weights has two Pods compete for the only processor.
weights() {
	{ spinner asks 500m; spinner asksnot 0; } >$state/weights.yaml
	check "two Pods that spin are accepted" skein apply -f $state/weights.yaml
	spin() { [[ $(skein get pods --no-headers | grep -c '^asks.* Running') == 2 ]]; }
	check "both run" soon 60 spin
	local asks asksnot
	asks=$(used asks) asksnot=$(used asksnot)
	sleep 20
	asks=$(($(used asks) - asks)) asksnot=$(($(used asksnot) - asksnot))
	echo "# of the processor the one had ${asks} us, the other ${asksnot} us"
	more() { ((asks > 9 * asksnot)); }
	check "cpu: who requests 500m gets nine times as much as who requests nothing" more
	check "both are deleted" skein delete pod asks asksnot
}

# file_of POD NAME reads a file of a container's group.
file_of() {
	local uid
	uid=$(skein get pod "$1" -o json | sed -n 's/.*"uid": *"\([^"]*\)".*/\1/p' | head -n 1)
	cat "$(find /sys/fs/cgroup/skein -path "*$uid*" -name "$2" | awk '{ print length, $0 }' | sort -n | tail -n 1 | cut -d' ' -f2)"
}

limits() {
	busybox_image $state/busybox.tar
	check "an image is imported" skein image import $state/busybox.tar
	pod eater 64Mi 100m 'exec tail /dev/zero' >$state/eater.yaml
	pod spinner 64Mi 200m 'while :; do :; done' >$state/spinner.yaml
	check "two Pods with limits are accepted" skein apply -f $state/eater.yaml -f $state/spinner.yaml
	oom() { skein get pod eater -o json | grep -q '"OOMKilled"'; }
	check "memory: who takes more than the limit is killed, and the Pod says OOMKilled" soon 60 oom
	spins() { skein get pod spinner --no-headers | grep -q Running; }
	check "cpu: a Pod that spins runs" soon 60 spins
	check "memory.max is the limit" same "$((64 << 20))" "$(file_of spinner memory.max)"
	check "cpu.max is the limit" same '20000 100000' "$(file_of spinner cpu.max)"
	check "pids.max is set" same 4096 "$(file_of spinner pids.max)"
	local began used
	began=$(date +%s%N)
	used=$(used spinner)
	sleep 5
	used=$(($(used spinner) - used))
	local share=$((used * 1000 * 1000 / ($(date +%s%N) - began))) # thousandths of a processor
	within() { ((share > 100 && share < 260)) || { echo "$share thousandths of a processor"; return 1; }; }
	check "cpu: a Pod limited to 200m gets about that" within
	check "both are deleted" skein delete pod eater spinner
	weights
}

# alike says whether the same processes run in containers, and else what does.
alike() {
	same "$before" "$(containers)" && return
	find /sys/fs/cgroup/skein -name cgroup.procs | while read -r file; do
		for pid in $(cat "$file"); do echo "$pid $(tr '\0' ' ' <"/proc/$pid/cmdline") in ${file#/sys/fs/cgroup}"; done
	done
	return 1
}

# untouched WHAT: the containers are those of before, and the agent has them all.
# What an agent that died was about to do in one is ended soon.
untouched() {
	check "$1: the same processes run in the containers" soon 30 alike
	check "$1: both Pods are ready" soon 60 ready 2
	check "$1: no container was started again" same "$count" "$(restarts)"
}

first_boot() {
	echo "# $(uname -r), systemd $(systemctl --version | awk 'NR == 1 { print $2 }'), $(nproc) processors"
	check "this is cgroup v2 alone" same cgroup2fs "$(stat -fc %T /sys/fs/cgroup)"
	install_skein
	check "systemctl start" systemctl start skein
	check "once started, it serves" skein status
	serving() { systemctl show -p StatusText --value skein | grep -q '^serving'; }
	check "systemctl status says so" serving
	secret() { ! journalctl -q -u skein | grep -q 'skein1-'; }
	check "the journal holds no token" secret
	check "the watchdog is on" same 30s "$(systemctl show -p WatchdogUSec --value skein)"
	check "two Pods start" skein run web --image skein/demo:v1 --replicas 2 --memory 64Mi --cpu 200m --timeout 3m
	check "the agent is in the unit's group" same /system.slice/skein.service "$(group_of "$(agent_pid)")"
	check "no container is in the unit's group" same "$(main_pid) $(agent_pid)" "$(sort -n /sys/fs/cgroup/system.slice/skein.service/cgroup.procs | paste -sd' ')"
	controllers() { local c; for c in cpu memory pids; do grep -qw $c /sys/fs/cgroup/skein/cgroup.subtree_control || return 1; done; }
	check "limits are enabled where containers are" controllers
	systemctl daemon-reload
	check "and systemd leaves them so" controllers
	limits

	before=$(containers) count=$(restarts)
	local keeper agent
	keeper=$(main_pid) agent=$(agent_pid)
	anew() { [[ $(cat /var/lib/skein/keeper/agent.ready) != "$agent" ]]; }

	kill -9 "$agent"
	check "agent killed: another serves" soon 30 anew
	untouched "agent killed"

	agent=$(agent_pid)
	kill -STOP "$agent"
	check "agent wedged: another serves" soon 60 anew
	untouched "agent wedged"

	agent=$(agent_pid)
	check "apt upgrades the package" apt-get -qq install -y --no-install-recommends $in/skein-next.deb
	check "upgrade: the new agent serves already" anew
	version() { skein version | grep -q next; }
	check "upgrade: it is of the new build" version
	check "upgrade: the service is the same process" same "$keeper" "$(main_pid)"
	check "upgrade: the service did not fail" same "active 0" "$(systemctl show -p ActiveState --value skein) $(systemctl show -p NRestarts --value skein)"
	untouched upgrade

	cp /usr/bin/skeind $state/skeind
	echo 'not a program' >/usr/bin/.new && chmod 755 /usr/bin/.new && mv /usr/bin/.new /usr/bin/skeind
	agent=$(agent_pid)
	refused() { ! systemctl reload skein; }
	check "a broken build: reload is refused" refused
	check "a broken build: agent and keeper go on" same "$keeper $agent active" "$(main_pid) $(agent_pid) $(systemctl show -p ActiveState --value skein)"
	install -m 0755 $state/skeind /usr/bin/skeind
	check "systemctl reload" systemctl reload skein
	untouched "broken build"

	check "systemctl restart" systemctl restart skein
	check "restart: another keeper" differ "$keeper" "$(main_pid)"
	untouched restart

	keeper=$(main_pid)
	kill -9 "$keeper"
	another() { local pid; pid=$(main_pid); ((pid > 0 && pid != keeper)) && [[ $(systemctl show -p ActiveState --value skein) == active ]]; }
	check "keeper killed: systemd starts another" soon 60 another
	untouched "keeper killed"

	keeper=$(main_pid)
	kill -STOP "$keeper"
	check "keeper wedged: the watchdog replaces it" soon 150 another
	untouched "keeper wedged"

	check "systemctl stop" systemctl stop skein
	check "stop: the containers run on" alike
	check "stop: neither keeper nor agent runs" same 0 "$(main_pid)"
	told() { systemctl show -p StatusText --value skein | grep -q 'containers that run on: 2'; }
	check "stop: systemctl status says what runs on" told
	check "systemctl start" systemctl start skein
	untouched start
	after_boot reboot
}

# after_boot PHASE notes what there is before the machine goes down.
after_boot() {
	echo "$1" >$state/phase
	cat /proc/sys/kernel/random/boot_id >$state/boot
	skein get pods -o json | grep '"uid"' | sort >$state/uids
	sync
	case $1 in
	reboot)
		echo "# systemctl reboot"
		systemctl reboot
		;;
	power)
		echo "# power loss"
		echo b >/proc/sysrq-trigger
		;;
	esac
	sleep 600
}

# booted WHAT: what was there before the machine went down is there again.
booted() {
	check "$1: this is another boot" differ "$(cat $state/boot)" "$(cat /proc/sys/kernel/random/boot_id)"
	active() { [[ $(systemctl show -p ActiveState --value skein) == active ]]; }
	check "$1: the service is up" soon 120 active
	check "$1: both Pods run again" soon 120 ready 2
	echo "# $1: $(cut -d' ' -f1 /proc/uptime) s after the kernel began"
}

runtime_tests() {
	mkdir -p /usr/local/bin /root/src
	install -m 0755 $in/go /usr/local/bin/go
	cp -r $in/src/. /root/src/
	export SKEIN_RUNC=$in/bin/runc
	local dir
	for dir in $(cd /root/src && find . -name test | sort); do
		dir=$(dirname "${dir#./}")
		check "tests of $dir" unit_test "$dir"
	done
}
unit_test() {
	cd "/root/src/$1" || return 1
	timeout 400 ./test -test.timeout=380s -test.run="$(cat $in/run)" >$state/log 2>&1
	local code=$?
	((code == 0)) || {
		{ echo "--- $1"; cat $state/log; } >/dev/console
		grep -E -A6 -- '--- FAIL|^panic|no such file' $state/log | head -n 40
		tail -n 3 $state/log
	}
	cd $state || return 1
	return $code
}

# lab is a cluster of three in namespaces of this machine.
lab() {
	install -m 0755 $in/bin/skeind $in/bin/skein /usr/local/bin/
	check "lab: three machines that encrypt" skeind lab up --encrypt-pods
	check "lab: three Pods on them" skein run web --image skein/demo:v1 --replicas 3 --memory 32Mi --cpu 50m --timeout 3m
	sealed() { ip netns exec skein-default-n1 ip -d link show sk-wg | grep -q wireguard; }
	check "lab: the kernel does it" sealed
	well() { skein doctor net; }
	check "lab: each reaches the others' Pods" soon 60 well
	tail -n 30 /run/skein/lab/*/*/agent.log >/dev/console 2>&1
	check "lab: down" skeind lab down
	check "lab: no group is left" test ! -e /sys/fs/cgroup/skein-lab
}

# counter prints a claim, and a Pod that counts in it: first in file a, then in file z. No write
# makes a file shorter, so that each always has a whole number. File m, which changes between them, is
# long: who reads all three while the Pod runs finds z far ahead of a.
counter() {
	cat <<-END
		apiVersion: v1
		kind: PersistentVolumeClaim
		metadata: {name: data}
		spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
	END
	sharer counter data 500m 'cat /bin/busybox /bin/busybox >/share/m; i=100000000; while :; do i=$((i+1)); printf $i 1<>/share/a; printf x 1<>/share/m; printf $i 1<>/share/z; done'
}

# copies has a volume copied to the other machine of a lab while a Pod writes to it all the time.
copies() {
	local volumes=/run/skein/lab/default/*/data/persistent
	install -m 0755 $in/bin/skeind $in/bin/skein /usr/local/bin/
	check "copy: two machines" skeind lab up --nodes 2
	busybox_image $state/busybox.tar
	check "copy: an image is imported" skein image import $state/busybox.tar
	counter >$state/counter.yaml
	check "copy: a Pod counts" skein apply -f $state/counter.yaml --timeout 5m
	count() { cat $volumes/*/data/z; }
	on() { (($(count) > before + 10)) || { echo "it is at $(count), and was at $before"; return 1; }; }
	moment() {
		local a z
		a=$(cat $volumes/.copies/*/data/a) z=$(cat $volumes/.copies/*/data/z)
		echo "a is $a, z is $z"
		((a > before && (a == z || a == z + 1)))
	}
	frozen() { grep -rlx --include=cgroup.freeze 1 /sys/fs/cgroup; grep -rlx --include=cgroup.events 'frozen 1' /sys/fs/cgroup; }
	none() { [[ -z $(frozen) ]] || { frozen; return 1; }; }
	local i before=0
	for i in 1 2 3; do
		check "copy $i: the Pod counts" soon 60 on
		before=$(count)
		check "copy $i: it is made" skein volume copy data
		sed 's/^/# /' $state/out
		check "copy $i: it has both files as they were at one moment" moment
		before=$(count)
		check "copy $i: the Pod goes on" soon 60 on
		check "copy $i: no group is left frozen" none
	done
	{ skein events; tail -n 60 /run/skein/lab/*/*/agent.log; } >/dev/console 2>&1
	check "copy: down" skeind lab down
}

# claimed NAME OPTIONS prints a PersistentVolume of this machine's NFS server, and a claim that has it.
claimed() {
	cat <<-END
		---
		apiVersion: v1
		kind: PersistentVolume
		metadata: {name: $1}
		spec:
		  capacity: {storage: 1Gi}
		  accessModes: [ReadWriteMany]
		  storageClassName: ""
		  mountOptions: [$2]
		  nfs: {server: 10.99.0.1, path: /srv/share}
		---
		apiVersion: v1
		kind: PersistentVolumeClaim
		metadata: {name: $1}
		spec: {accessModes: [ReadWriteMany], storageClassName: "", volumeName: $1, resources: {requests: {storage: 1Gi}}}
	END
}

# sharer NAME CLAIM CPU COMMAND prints a Pod that has a claim at /share.
sharer() {
	echo ---
	pod "$1" 64Mi "$3" "$4"
	cat <<-END
		    volumeMounts: [{name: share, mountPath: /share}]
		  volumes: [{name: share, persistentVolumeClaim: {claimName: $2}}]
	END
}

# nfs has Pods share a folder of an NFS server, by the newest version and by an old one.
nfs() {
	mkdir -p /srv/share
	echo '/srv/share *(rw,no_root_squash,insecure,no_subtree_check)' >/etc/exports
	check "nfs: a server exports a folder" systemctl start nfs-server
	modprobe nfs
	busybox_image $state/busybox.tar
	check "nfs: an image is imported" skein image import $state/busybox.tar
	{
		claimed new "" && claimed old "nfsvers=3, nolock"
		sharer one new 200m 'echo from one >/share/one; exec sleep 1000'
		sharer two old 200m 'until cat /share/one; do sleep 1; done >/share/two; exec sleep 1000'
	} >$state/nfs.yaml
	check "nfs: Pods that use it are accepted" skein apply -f $state/nfs.yaml --no-wait
	arrived() { [[ $(cat /srv/share/two) == 'from one' ]]; }
	check "nfs: what a Pod writes, another one reads, and the server has it" soon 180 arrived
	skein get events >/dev/console 2>&1
	versions() { same '3 4.2' "$(sed -n 's/.* nfs4* .*vers=\([0-9.]*\),.*/\1/p' /proc/self/mountinfo /proc/mounts | sort -u | paste -sd' ')"; }
	check "nfs: one mount is of version 4.2, the other of 3" versions
	check "nfs: the Pods are deleted" skein delete pod one two
	unmounted() { ! grep -q ' nfs4* ' /proc/mounts; }
	check "nfs: nothing is mounted any more" soon 60 unmounted
	check "nfs: and the server has the files" arrived
	systemctl stop nfs-server
	sharer late new 200m 'exec sleep 1000' >$state/late.yaml
	check "nfs: without the server another Pod is accepted" skein apply -f $state/late.yaml --no-wait
	explained() { skein explain pod/late | grep -q 'nfs server 10.99.0.1 does not answer'; }
	check "nfs: without the server a Pod says what it waits for" soon 60 explained
	check "nfs: and is deleted" skein delete pod late
}

finish() {
	sync
	echo done
	systemctl poweroff --force --force
}

only=$(sed -n 's/.*vmtest\.only=\([a-z]*\).*/\1/p' /proc/cmdline)
case $only/$(cat $state/phase 2>/dev/null) in
runtime/*)
	runtime_tests
	finish
	;;
lab/*)
	lab
	finish
	;;
copy/*)
	copies
	finish
	;;
nfs/*)
	install_skein
	check "systemctl start" systemctl start skein
	nfs
	finish
	;;
*/) first_boot ;;
*/reboot)
	booted reboot
	after_boot power
	;;
*/power)
	booted "power loss"
	nfs
	check "systemctl stop" systemctl stop skein
	check "nothing is left of skein after cleanup" skeind cleanup --yes
	if [[ $only == all ]]; then
		lab
		copies
		runtime_tests
	fi
	finish
	;;
esac
