#!/bin/bash
# Runs in the VM after every boot and resumes where the previous boot left off. It prints one line
# per check; see run.sh.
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
	{ systemctl list-jobs --no-pager; systemctl status --no-pager -n 0 skein; journalctl -q --no-pager -u skein -n 40; skein get pods -A -o wide; } >/dev/console 2>&1
}
# check DESCRIPTION COMMAND... runs the command and reports whether it succeeded.
check() {
	local what=$1
	shift
	if "$@" >$state/out 2>&1; then ok "$what"; else
		fail "$what"
		sed 's/^/# /' $state/out | tail -n 8
	fi
}
# soon SECONDS COMMAND... retries the command until it succeeds or SECONDS have passed.
soon() {
	local end=$((SECONDS + $1))
	shift
	until "$@" >$state/soon 2>&1; do
		((SECONDS < end)) || { cat $state/soon; echo "timed out: $*"; return 1; }
		sleep 2 # each attempt takes the only CPU from the work that it waits for
	done
}
same() { [[ $1 == "$2" ]] || { echo "before: $1"; echo "after:  $2"; return 1; }; }
differ() { [[ -n $2 && $1 != "$2" ]] || { echo "before and after: $1, $2"; return 1; }; }

main_pid() { systemctl show -p MainPID --value skein; }
agent_pid() { cat /var/lib/skein/keeper/agent.pid; }
# containers lists every process in a container, with its start time.
containers() {
	local pid
	find /sys/fs/cgroup/skein -name cgroup.procs -exec cat {} + 2>/dev/null | sort -n | while read -r pid; do
		echo "$pid@$(sed 's/.*) //' "/proc/$pid/stat" | cut -d' ' -f20)"
	done | paste -sd' '
}
ready() { [[ $(skein get pods --no-headers 2>/dev/null | awk '{split($2, r, "/")} r[1] == r[2] && $3 == "Running"' | wc -l) == "$1" ]]; }
restarts() { skein get pods --no-headers | awk '{ n += $4 } END { print n + 0 }'; }
group_of() { cut -d: -f3 "/proc/$1/cgroup"; }

# only_skein_in_unit checks that the unit's cgroup has only the shim, the agent and the resident
# process that starts containers.
only_skein_in_unit() {
	local pid code=0
	for pid in $(</sys/fs/cgroup/system.slice/skein.service/cgroup.procs); do
		[[ $pid == "$(main_pid)" || $pid == "$(agent_pid)" || $(readlink "/proc/$pid/exe") == /memfd:*resident* ]] && continue
		echo "$pid $(readlink "/proc/$pid/exe") $(tr '\0' ' ' <"/proc/$pid/cmdline")"
		code=1
	done
	return $code
}

# install_skein [ADDRESS]
install_skein() {
	check "apt installs the package" apt-get -qq install -y --no-install-recommends $in/skein.deb
	cat >/etc/default/skein <<-END
		SKEIN_INIT=true
		SKEIN_DEMO_IMAGES=true
		SKEIN_MANAGE_FIREWALL=true
		SKEIN_ADVERTISE=${1:-10.99.0.1}
	END
	systemctl enable -q skein
}

# busybox_image FILE writes an image of the VM's busybox in the format of "docker save".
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

# pod NAME MEMORY CPU COMMAND prints a Pod that is never restarted.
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

# spinner NAME REQUEST prints a Pod that uses as much CPU as it can.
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

# used POD prints the Pod's CPU time in microseconds.
used() { file_of "$1" cpu.stat | awk '$1 == "usage_usec" { print $2 }'; }

# weights checks how two Pods share the only CPU.
weights() {
	{ spinner burstable 500m; spinner besteffort 0; } >$state/weights.yaml
	check "two CPU-bound Pods are accepted" skein apply -f $state/weights.yaml
	spin() { [[ $(skein get pods --no-headers | grep -c -E '^(burstable|besteffort) .* Running') == 2 ]]; }
	check "both run" soon 60 spin
	local burstable besteffort
	burstable=$(used burstable) besteffort=$(used besteffort)
	sleep 20
	burstable=$(($(used burstable) - burstable)) besteffort=$(($(used besteffort) - besteffort))
	echo "# CPU time: ${burstable} us with a request, ${besteffort} us without"
	more() { ((burstable > 9 * besteffort)); }
	check "cpu: a Pod that requests 500m gets nine times as much as one with no request" more
	check "both are deleted" skein delete pod burstable besteffort
}

# file_of POD NAME prints a file from the cgroup of the Pod's container.
file_of() {
	local uid
	uid=$(skein get pod "$1" -o json | sed -n 's/.*"uid": *"\([^"]*\)".*/\1/p' | head -n 1)
	cat "$(find /sys/fs/cgroup/skein -path "*$uid*" -name "$2" | awk '{ print length, $0 }' | sort -n | tail -n 1 | cut -d' ' -f2)"
}

limits() {
	busybox_image $state/busybox.tar
	check "an image is imported" skein image import $state/busybox.tar
	pod eater 64Mi 500m 'exec tail /dev/zero' >$state/eater.yaml # emulation makes page faults expensive
	pod spinner 64Mi 200m 'while :; do :; done' >$state/spinner.yaml
	check "two Pods with limits are accepted" skein apply -f $state/eater.yaml -f $state/spinner.yaml
	oom() { skein get pod eater -o json | grep -q '"OOMKilled"'; }
	check "memory: a container over its limit is killed, and the Pod reports OOMKilled" soon 60 oom
	spins() { skein get pod spinner --no-headers | grep -q Running; }
	check "cpu: a CPU-bound Pod runs" soon 60 spins
	check "memory.max is the limit" same "$((64 << 20))" "$(file_of spinner memory.max)"
	check "cpu.max is the limit" same '20000 100000' "$(file_of spinner cpu.max)"
	check "pids.max is set" same 4096 "$(file_of spinner pids.max)"
	local start used
	start=$(date +%s%N)
	used=$(used spinner)
	sleep 5
	used=$(($(used spinner) - used))
	local share=$((used * 1000 * 1000 / ($(date +%s%N) - start))) # millicores
	within() { ((share > 100 && share < 260)) || { echo "$share millicores"; return 1; }; }
	check "cpu: a Pod limited to 200m gets about that" within
	check "both are deleted" skein delete pod eater spinner
	weights
}

# same_processes checks that the containers' processes are unchanged, and lists them if they are not.
same_processes() {
	same "$before" "$(containers)" && return
	find /sys/fs/cgroup/skein -name cgroup.procs | while read -r file; do
		for pid in $(cat "$file"); do echo "$pid $(tr '\0' ' ' <"/proc/$pid/cmdline") in ${file#/sys/fs/cgroup}"; done
	done
	return 1
}

# untouched LABEL checks that the containers are unchanged and that the agent has adopted them all.
# It retries, because the dead agent may have been starting a process in a container, and that
# process may linger briefly.
untouched() {
	check "$1: the same processes run in the containers" soon 30 same_processes
	check "$1: both Pods are ready" soon 60 ready 2
	check "$1: no container was restarted" same "$count" "$(restarts)"
}

# answers [ADDRESS] checks that the router serves web.test.
answers() (
	exec 3<>"/dev/tcp/${1:-10.99.0.1}/80"
	printf 'GET / HTTP/1.0\r\nHost: web.test\r\n\r\n' >&3
	timeout 10 head -n 1 <&3 | grep -q ' 200 '
)

# router checks that the router serves independently of the systemd service.
router() {
	local pid
	router_pid() { cat /sys/fs/cgroup/skein/router/cgroup.procs; }
	check "router: a host is exposed" skein expose deploy/web --port 8080 --host web.test --tls off --no-wait
	check "router: the host responds" soon 60 answers
	pid=$(router_pid)
	check "router: the OOM killer prefers other processes" same -500 "$(cat "/proc/$pid/oom_score_adj")"
	check "router: systemctl stop" systemctl stop skein
	check "router: the host responds without the agent" answers
	check "router: systemctl start" systemctl start skein
	check "router: the new agent adopts the same process" same "$pid" "$(router_pid)"
	check "router: the Ingress is deleted" skein delete ingress web
	exited() { [[ ! -e /proc/$pid ]]; }
	check "router: it exits with the last Ingress" soon 60 exited
}

first_boot() {
	echo "# $(uname -r), systemd $(systemctl --version | awk 'NR == 1 { print $2 }'), $(nproc) processors"
	check "the system uses only cgroup v2" same cgroup2fs "$(stat -fc %T /sys/fs/cgroup)"
	install_skein
	check "systemctl start" systemctl start skein
	check "the agent serves after the start" skein status
	serving() { systemctl show -p StatusText --value skein | grep -q '^running'; }
	check "systemctl status reports that it is running" serving
	secret() { ! journalctl -q -u skein | grep -q 'skein1-'; }
	check "the journal holds no token" secret
	check "the watchdog is on" same 30s "$(systemctl show -p WatchdogUSec --value skein)"
	check "two Pods start" skein run web --image skein/demo:v1 --replicas 2 --memory 64Mi --cpu 200m --timeout 3m
	check "the agent is in the unit's cgroup" same /system.slice/skein.service "$(group_of "$(agent_pid)")"
	check "no container is in the unit's cgroup" soon 30 only_skein_in_unit
	controllers() { local c; for c in cpu memory pids; do grep -qw $c /sys/fs/cgroup/skein/cgroup.subtree_control || return 1; done; }
	check "controllers are enabled in the containers' cgroup" controllers
	systemctl daemon-reload
	check "they stay enabled after daemon-reload" controllers
	limits

	before=$(containers) count=$(restarts)
	local shim agent
	shim=$(main_pid) agent=$(agent_pid)
	agent_replaced() { [[ $(cat /var/lib/skein/keeper/agent.ready) != "$agent" ]]; }

	kill -9 "$agent"
	check "agent killed: a new agent serves" soon 30 agent_replaced
	untouched "agent killed"

	agent=$(agent_pid)
	kill -STOP "$agent"
	check "agent hung: a new agent serves" soon 60 agent_replaced
	untouched "agent hung"

	agent=$(agent_pid)
	check "apt upgrades the package" apt-get -qq install -y --no-install-recommends $in/skein-next.deb
	check "upgrade: the new agent is already serving" agent_replaced
	version() { skein version | grep -q next; }
	check "upgrade: the agent runs the new build" version
	check "upgrade: the service is the same process" same "$shim" "$(main_pid)"
	check "upgrade: the service did not fail" same "active 0" "$(systemctl show -p ActiveState --value skein) $(systemctl show -p NRestarts --value skein)"
	untouched upgrade

	cp /usr/bin/skeind $state/skeind
	echo 'not a program' >/usr/bin/.new && chmod 755 /usr/bin/.new && mv /usr/bin/.new /usr/bin/skeind
	agent=$(agent_pid)
	refused() { ! systemctl reload skein; }
	check "a broken build: reload is refused" refused
	check "a broken build: the agent and the shim keep running" same "$shim $agent active" "$(main_pid) $(agent_pid) $(systemctl show -p ActiveState --value skein)"
	install -m 0755 $state/skeind /usr/bin/skeind
	check "systemctl reload" systemctl reload skein
	untouched "broken build"

	check "systemctl restart" systemctl restart skein
	check "restart: a new shim runs" differ "$shim" "$(main_pid)"
	untouched restart

	shim=$(main_pid)
	kill -9 "$shim"
	another() { local pid; pid=$(main_pid); ((pid > 0 && pid != shim)) && [[ $(systemctl show -p ActiveState --value skein) == active ]]; }
	check "shim killed: systemd starts another" soon 60 another
	untouched "shim killed"

	shim=$(main_pid)
	kill -STOP "$shim"
	check "shim hung: the watchdog replaces it" soon 150 another
	untouched "shim hung"

	check "systemctl stop" systemctl stop skein
	check "stop: the containers keep running" same_processes
	check "stop: neither the shim nor the agent runs" same 0 "$(main_pid)"
	reported() { systemctl show -p StatusText --value skein | grep -q 'containers still running: 2'; }
	check "stop: systemctl status reports the running containers" reported
	check "systemctl start" systemctl start skein
	untouched start
	router
	firewall
	after_boot reboot
}

# connect_visitor creates the network namespace of another machine, which has the address 192.0.2.2.
connect_visitor() {
	ip netns add visitor
	ip link add public up type veth peer eth0 netns visitor
	ip address add 192.0.2.1/24 dev public
	ip -n visitor address add 192.0.2.2/24 dev eth0
	ip -n visitor link set eth0 up
}
visits() { ip netns exec visitor timeout 10 busybox wget -q -O /dev/null "http://192.0.2.1:$1"; }
is_kept_out() { ! visits "$1"; }

# firewall publishes two ports. The owner's rules, which a unit loads at each boot, close one of them.
firewall() {
	cat >/etc/owner.rules <<-END
		*filter
		:FORWARD DROP
		:DOCKER-USER -
		-A FORWARD -j DOCKER-USER
		-A DOCKER-USER -p tcp -m conntrack --ctorigdstport 8082 --ctdir ORIGINAL -j DROP
		COMMIT
	END
	printf '%s\n' '[Unit]' Before=skein.service '[Service]' Type=oneshot 'ExecStart=iptables-restore /etc/owner.rules' \
		'[Install]' WantedBy=multi-user.target >/etc/systemd/system/owner-rules.service
	check "firewall: the owner's rules are loaded" systemctl enable -q --now owner-rules
	local port
	for port in 8081 8082; do
		check "firewall: port $port is published" skein expose deployment/web --name "web-$port" --type LoadBalancer --port $port --target-port 8080
	done

	connect_visitor
	firewall_applies firewall
	check "firewall: a reload deletes skein's chains" systemctl restart owner-rules
	firewall_applies "firewall reloaded"
}

firewall_applies() {
	check "$1: a visitor reaches the open port" soon 60 visits 8081
	check "$1: the owner's rule closes the other port" is_kept_out 8082
}

# remove_firewall checks the rules after a reboot, and deletes them and the published ports.
remove_firewall() {
	connect_visitor
	firewall_applies "firewall after the reboot"
	ip netns delete visitor
	skein delete service web-8081 web-8082 >/dev/null
	systemctl disable -q owner-rules
	printf '*filter\n:FORWARD ACCEPT\nCOMMIT\n' | iptables-restore
}

# after_boot PHASE saves the current state and the next phase, then reboots the VM or cuts its
# power.
after_boot() {
	echo "$1" >$state/phase
	cat /proc/sys/kernel/random/boot_id >$state/boot
	sync
	case $1 in
	reboot | database | mirrors | mirror | crowded)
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

# service_up LABEL checks that the service came back after a boot.
service_up() {
	check "$1: the boot ID changed" differ "$(cat $state/boot)" "$(cat /proc/sys/kernel/random/boot_id)"
	active() { [[ $(systemctl show -p ActiveState --value skein) == active ]]; }
	# This is the unit's own timeout. The first start after a boot takes about ten times as long as a
	# restart, because the emulator has to translate all of the code.
	check "$1: the service is up" soon 300 active
	echo "# $1: the service started after $(($(systemctl show -p ExecMainStartTimestampMonotonic --value skein) / 1000000)) s," \
		"and was up after $(($(systemctl show -p ActiveEnterTimestampMonotonic --value skein) / 1000000)) s"
}

# booted LABEL checks that the service and the Pods came back after a boot.
booted() {
	service_up "$1"
	check "$1: both Pods run again" soon 300 ready 2
	echo "# $1: $(cut -d' ' -f1 /proc/uptime) s after the kernel started"
}

# sql STATEMENT runs a statement from the project's app service.
sql() { skein exec -n shop deploy/app -- psql -Atc "$1"; }

# database starts PostgreSQL and a service that depends on it, and reboots the VM. PostgreSQL empties
# an unlogged table unless it was shut down cleanly.
database() {
	check "database: PostgreSQL is imported" skein image import $in/postgres.tar
	check "database: the project starts" skein apply -f $in/shop.yaml --timeout 15m
	check "database: it accepts connections" soon 600 sql 'select 1'
	check "database: 1000 orders are written" sql 'create unlogged table orders as select generate_series(1, 1000) as id'
	after_boot database
}

database_after_reboot() {
	local handover log
	handover=$(journalctl -q -b -1 -u skein -o cat)
	log=$(cat /var/lib/skein/persistent/*/data/log)
	grep '^pod ' <<<"$handover" | sed 's/^/# /'
	service_up database
	check "database: the app stopped before PostgreSQL" same 'app db' "$(sed -n 's|^pod shop/\([a-z]*\)-.* stopped after .*|\1|p' <<<"$handover" | paste -sd' ')"
	check "database: PostgreSQL received its image's stop signal" grep 'received fast shutdown request' <<<"$log"
	check "database: its log has a clean shutdown" grep 'database system is shut down' <<<"$log"
	check "database: it accepts connections again" soon 600 sql 'select 1'
	unrecovered() { ! grep 'not properly shut down' /var/lib/skein/persistent/*/data/log; }
	check "database: it needed no recovery" unrecovered
	check "database: it has all orders, and the one that the app wrote while it stopped" same 1001 "$(sql 'select count(*) from orders')"
	check "database: the project is deleted" skein delete namespace shop --timeout 5m
}

# quota_test FILESYSTEM MKFS-OPTION... runs the project quota test on a new file system. A test that
# is skipped counts as a failure.
quota_test() (
	local dir=/mnt/quota-$1
	truncate -s 512M "$dir.img" && "mkfs.$1" -q "${@:2}" "$dir.img" && mkdir "$dir" && mount -o loop,prjquota "$dir.img" "$dir" || exit
	cd /root/src/runtime/volume || exit
	SKEIN_TEST_QUOTA_DIR=$dir ./test -test.v -test.run='^TestKernelProjectQuota$' | tee $state/log
	umount "$dir" && rm "$dir.img"
	grep -q '^--- PASS: TestKernelProjectQuota ' $state/log
)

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
	[[ -f /root/src/runtime/volume/test ]] || return 0 # VM_TESTS does not include it
	check "project quotas on XFS" quota_test xfs
	check "project quotas on ext4" quota_test ext4 -I 256 -O quota,project
}
unit_test() {
	cd "/root/src/$1" || return 1
	timeout 1520 ./test -test.timeout=25m -test.run="$(cat $in/run)" >$state/log 2>&1
	local code=$?
	((code == 0)) || {
		{ echo "--- $1"; cat $state/log; } >/dev/console
		grep -E -A6 -- '--- FAIL|^panic|no such file' $state/log | head -n 7 # check prints eight lines
		tail -n 1 $state/log
	}
	cd $state || return 1
	return $code
}

# lab tests a three-node cluster in network namespaces of the VM.
lab() {
	install -m 0755 $in/bin/skeind $in/bin/skein /usr/local/bin/
	check "lab: three nodes start with encryption" skeind lab up --encrypt-pods
	check "lab: three Pods start" skein run web --image skein/demo:v1 --replicas 3 --memory 32Mi --cpu 50m --timeout 3m
	wireguard() { ip netns exec skein-default-n1 ip -d link show sk-wg | grep -q wireguard; }
	check "lab: the kernel's WireGuard is in use" wireguard
	healthy() { skein doctor net; }
	check "lab: each node reaches the other nodes' Pods" soon 60 healthy
	tail -n 30 /run/skein/lab/*/*/agent.log >/dev/console 2>&1
	check "lab: down" skeind lab down
	check "lab: no cgroup is left" test ! -e /sys/fs/cgroup/skein-lab
	check "lab: limits work in a container's cgroup namespace" lab_in_cgroup_namespace
}

# lab_in_cgroup_namespace runs a lab below a root cgroup that has processes, as Docker creates it.
lab_in_cgroup_namespace() {
	systemd-run --quiet --scope --property Delegate=yes unshare --cgroup --mount sh -ec '
		umount -l /sys/fs/cgroup
		mount -t cgroup2 cgroup2 /sys/fs/cgroup
		trap "skeind lab down" EXIT
		skeind lab up --nodes 1
		skein run web --image skein/demo:v1 --memory 32Mi --timeout 3m
		grep -rqx 33554432 --include memory.max /sys/fs/cgroup/skein-lab'
}

# counter prints a claim and a Pod. The Pod writes an increasing number to file a and then to file
# z. No write truncates a file, so each file always holds a complete number. The Pod also changes a
# large file m, which a reader copies between a and z. If the Pod is not frozen during the copy, z
# ends up far ahead of a.
counter() {
	cat <<-END
		apiVersion: v1
		kind: PersistentVolumeClaim
		metadata: {name: data}
		spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
	END
	sharer counter data 500m 'cat /bin/busybox /bin/busybox >/share/m; i=100000000; while :; do i=$((i+1)); printf $i 1<>/share/a; printf x 1<>/share/m; printf $i 1<>/share/z; done'
}

# copies replicates a volume to the other node of a lab while a Pod writes to it continuously.
copies() {
	local volumes=/run/skein/lab/default/*/data/persistent
	install -m 0755 $in/bin/skeind $in/bin/skein /usr/local/bin/
	check "copy: two nodes start" skeind lab up --nodes 2
	# With equal weights, the Pod takes half of the emulated CPU, and the other half is too slow for
	# two agents to replicate a volume and answer each other's probes.
	check "copy: the agents get ten times the Pods' CPU weight" systemctl set-property --runtime system.slice CPUWeight=1000
	busybox_image $state/busybox.tar
	check "copy: an image is imported" skein image import $state/busybox.tar
	counter >$state/counter.yaml
	check "copy: a Pod counts" skein apply -f $state/counter.yaml --timeout 5m
	count() { cat $volumes/*/data/z; }
	advanced() { (($(count) > before + 10)) || { echo "the counter is $(count), and was $before"; return 1; }; }
	consistent() {
		local a z
		a=$(cat $volumes/.copies/*/data/a) z=$(cat $volumes/.copies/*/data/z)
		echo "a is $a, z is $z"
		((a > before && (a == z || a == z + 1)))
	}
	frozen() { grep -rlx --include=cgroup.freeze 1 /sys/fs/cgroup; grep -rlx --include=cgroup.events 'frozen 1' /sys/fs/cgroup; }
	none() { [[ -z $(frozen) ]] || { frozen; return 1; }; }
	local i before=0
	for i in 1 2 3; do
		check "copy $i: the Pod counts" soon 60 advanced
		before=$(count)
		check "copy $i: the volume is replicated" skein volume copy data
		sed 's/^/# /' $state/out
		check "copy $i: the replica is a consistent snapshot" consistent
		before=$(count)
		check "copy $i: the Pod resumes" soon 60 advanced
		check "copy $i: no cgroup is left frozen" none
	done
	{ skein events; tail -n 60 /run/skein/lab/*/*/agent.log; } >/dev/console 2>&1
	check "copy: down" skeind lab down
	systemctl set-property --runtime system.slice CPUWeight=100
}

# claimed NAME OPTIONS prints a PersistentVolume on the VM's NFS server, and a claim bound to it.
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

# sharer NAME CLAIM CPU COMMAND prints a Pod that mounts a claim at /share.
sharer() {
	echo ---
	pod "$1" 64Mi "$3" "$4"
	cat <<-END
		    volumeMounts: [{name: share, mountPath: /share}]
		  volumes: [{name: share, persistentVolumeClaim: {claimName: $2}}]
	END
}

# nfs checks that Pods can share an NFS export, using the latest protocol version and an old one.
nfs() {
	mkdir -p /srv/share
	echo '/srv/share *(rw,no_root_squash,insecure,no_subtree_check)' >/etc/exports
	check "nfs: a server exports a directory" systemctl start nfs-server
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
	check "nfs: one Pod's write reaches another Pod and the server" soon 180 arrived
	skein get events >/dev/console 2>&1
	versions() { same '3 4.2' "$(sed -n 's/.* nfs4* .*vers=\([0-9.]*\),.*/\1/p' /proc/self/mountinfo /proc/mounts | sort -u | paste -sd' ')"; }
	check "nfs: one mount uses version 4.2 and the other version 3" versions
	check "nfs: the Pods are deleted" skein delete pod one two
	unmounted() { ! grep -q ' nfs4* ' /proc/mounts; }
	check "nfs: nothing is mounted any more" soon 60 unmounted
	check "nfs: the server still has the files" arrived
	systemctl stop nfs-server
	sharer late new 200m 'exec sleep 1000' >$state/late.yaml
	check "nfs: without the server another Pod is accepted" skein apply -f $state/late.yaml --no-wait
	explained() { skein explain pod/late | grep -q 'nfs server 10.99.0.1 is not responding'; }
	check "nfs: without the server the Pod reports why it is waiting" soon 60 explained
	check "nfs: the waiting Pod is deleted" skein delete pod late
}

clean_up() {
	check "systemctl stop" systemctl stop skein
	check "cleanup succeeds" skeind cleanup --yes --volumes
}

finish() {
	sync
	echo done
	systemctl poweroff --force --force
}

# shellcheck source=agent/lab/vm/mirror.sh
. $in/mirror.sh
# shellcheck source=agent/lab/vm/crowded.sh
. $in/crowded.sh
# shellcheck source=agent/lab/vm/freeze.sh
. $in/freeze.sh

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
freeze/*)
	install_skein
	check "systemctl start" systemctl start skein
	freeze
	finish
	;;
crowded/) crowded ;;
crowded/crowded)
	crowded_after_reboot
	finish
	;;
database/)
	install_skein
	check "systemctl start" systemctl start skein
	database
	;;
mirror/)
	# Three agents need the speed of a fresh emulator; see boot in run.sh.
	mirror_lab
	rm /usr/local/bin/{skein,skeind}
	after_boot mirrors
	;;
mirror/mirrors)
	install_skein
	check "systemctl start" systemctl start skein
	mirror_service
	;;
*/) first_boot ;;
*/reboot)
	booted reboot
	remove_firewall
	after_boot power
	;;
*/power)
	booted "power loss"
	if [[ $only == all ]]; then
		nfs
		database
	fi
	clean_up
	finish
	;;
*/database)
	database_after_reboot
	[[ $only != all ]] || mirror_service
	clean_up
	finish
	;;
*/mirror)
	mirror_after_reboot
	clean_up
	if [[ $only == all ]]; then
		mirror_lab
		lab
		copies
		runtime_tests
	fi
	finish
	;;
esac
