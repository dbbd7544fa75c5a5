# shellcheck shell=bash
# The checks of mirrored volumes. guest.sh sources this file.

# mirrored_claim SIZE prints the claim of the ledger.
mirrored_claim() {
	cat <<-END
		apiVersion: v1
		kind: PersistentVolumeClaim
		metadata: {name: ledger}
		spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: $1}}}
	END
}

# ledger prints a Deployment that counts in the file "synced", with an fsync for each number, and
# then repeats the number in "acked". "found" is the number that the container started with. It exits
# on an I/O error. When it is stopped, it writes the file "last" without a sync.
ledger() {
	cat <<-'END'
		---
		apiVersion: apps/v1
		kind: Deployment
		metadata: {name: ledger}
		spec:
		  selector: {matchLabels: {app: ledger}}
		  template:
		    metadata: {labels: {app: ledger}}
		    spec:
		      volumes: [{name: data, persistentVolumeClaim: {claimName: ledger}}]
		      containers:
		      - name: main
		        image: test/busybox:1
		        workingDir: /data
		        volumeMounts: [{name: data, mountPath: /data}]
		        command:
		        - /bin/sh
		        - -ec
		        - |
		          trap 'cat /bin/busybox >last; exit' TERM
		          i=$(cat synced || echo 100000000)
		          echo $i >found
		          while sleep 0.5; do
		            i=$((i+1))
		            echo $i | busybox dd of=synced conv=notrunc,fsync status=none
		            echo $i 1<>acked
		          done
	END
}

# start_ledger LABEL SIZE
start_ledger() {
	busybox_image $state/busybox.tar
	check "$1: an image is imported" skein image import $state/busybox.tar
	{ mirrored_claim "$2"; ledger; } >$state/ledger.yaml
	check "$1: a Pod starts on a mirrored volume" skein apply -f $state/ledger.yaml --timeout 10m
}

# The next functions take a node's data directory.

# ledger_dir prints the directory that the Pod mounts.
ledger_dir() { awk -v top="$1/run/volumes/" '$3 == "ext4" && index($2, top) == 1 && $2 ~ /@[0-9]+$/ { print $2 "/data" }' /proc/mounts; }
acked() { cat "$(ledger_dir "$1")/acked"; }
acked_more() { (($(acked "$1") > $2)); }
# counts checks that the Pod completes more syncs.
counts() { soon 300 acked "$1" && soon 120 acked_more "$1" "$(($(acked "$1") + 2))"; }

# kernel_is_quiet [OPTION...] checks that the kernel has logged no I/O error and no blocked task.
kernel_is_quiet() { ! journalctl -q -k "$@" | grep -E 'I/O error|EXT4-fs error|Aborting journal|blocked for more than'; }

unmounted_cleanly() { ! journalctl -q -k | grep -E 'EXT4-fs \(loop[0-9]+\): recovery'; }
detached() { same '' "$(losetup -a)"; }
# available prints the available memory in MiB.
available() { awk '$1 == "MemAvailable:" { print int($2 / 1024) }' /proc/meminfo; }

# flushes_io PID checks that all threads have the flags that PR_SET_IO_FLUSHER sets.
flushes_io() {
	local stat flags want=$((0x80000 | 0x100000)) # PF_MEMALLOC_NOIO and PF_LOCAL_THROTTLE
	for stat in /proc/"$1"/task/*/stat; do
		flags=$(cut -d' ' -f9 "$stat")
		(((flags & want) == want)) || { echo "$stat: $flags"; return 1; }
	done
}

mirror_is_protected() {
	local pid
	pid=$(pgrep -x skein-mirror)
	check "mirror: the process is outside the unit's and the Pods' cgroups" same /skein/mirror "$(group_of "$pid")"
	check "mirror: the OOM killer spares it" same -1000 "$(cat "/proc/$pid/oom_score_adj")"
	check "mirror: all its threads are I/O flushers" flushes_io "$pid"
}

# mirror_has_grown NAME MIB DF... checks the size of the claim NAME, which the Deployment NAME mounts
# at /data. DF is the Pod's df command. ext4 uses up to a fifth of the space itself.
mirror_has_grown() {
	local name=$1 size=$2
	shift 2
	df_shows() { skein exec "deploy/$name" -- "$@" -Pm /data | awk -v size="$size" '{ print } NR == 2 { total = $2 } END { exit total < size * 0.8 }'; }
	check "mirror: df in the Pod shows the new size" soon 300 df_shows "$@"
	sed 's/^/# /' $state/soon
	capacity_is() { same "${size}Mi" "$(skein get pvc "$name" -o 'jsonpath={.status.capacity.storage}')"; }
	check "mirror: the claim's capacity is the new size" soon 120 capacity_is
}

# mirror_service tests a volume with one copy under the systemd service, and reboots the VM.
mirror_service() {
	local data=/var/lib/skein before
	check "mirror: no mirror process runs without a mirrored volume" test ! -e /sys/fs/cgroup/skein/mirror
	start_ledger mirror 32Mi
	check "mirror: the Pod syncs" counts $data
	mirror_is_protected

	# The mount's name contains the epoch, and a new container would change "found".
	running() { echo "$(pgrep -x skein-mirror) $(ledger_dir $data) $(cat "$(ledger_dir $data)/found")"; }
	before=$(running)
	check "mirror: systemctl restart" systemctl restart skein
	check "mirror: the Pod syncs after the restart" counts $data
	check "mirror: systemctl stop" systemctl stop skein
	check "mirror: the Pod syncs without the agent" counts $data
	check "mirror: systemctl start" systemctl start skein

	mirrored_claim 96Mi >$state/claim.yaml
	check "mirror: the claim is enlarged" skein apply -f $state/claim.yaml --timeout 5m
	grown() { (($(stat -fc '%a * %S' "$(ledger_dir $data)") > 64 << 20)); }
	check "mirror: the file system grows while it is mounted" soon 120 grown
	mirror_has_grown ledger 96 busybox df
	check "mirror: the new space is usable" dd if=/dev/zero of="$(ledger_dir $data)/fill" bs=1M count=48 conv=fsync
	check "mirror: the process, the mount and the container are unchanged" same "$before" "$(running)"
	check "mirror: the kernel reports no error" kernel_is_quiet
	acked $data >$state/acked
	after_boot mirror
}

mirror_after_reboot() {
	local data=/var/lib/skein
	journalctl -q -b -1 -u skein -o cat | grep -E '^pod |mirrored' | sed 's/^/# /'
	check "mirror: the shutdown caused no I/O error" kernel_is_quiet -b -1
	service_up mirror
	check "mirror: the Pod syncs after the reboot" counts $data
	check "mirror: it found every synced number" test "$(cat "$(ledger_dir $data)/found")" -ge "$(cat $state/acked)"
	check "mirror: the pages that were dirty at the shutdown were written" cmp /bin/busybox "$(ledger_dir $data)/last"
	check "mirror: the file system needed no recovery" unmounted_cleanly
}

# mirror_lab tests a volume with two copies in a lab.
mirror_lab() {
	local lab=/run/skein/lab/default groups=/sys/fs/cgroup/skein-lab/default primary secondary before
	install -m 0755 $in/bin/skeind $in/bin/skein /usr/local/bin/
	check "mirrors: three nodes start" skeind lab up
	start_ledger mirrors 160Mi

	# in_sync sets primary and secondary, if both nodes have recorded that both copies are in sync.
	in_sync() {
		local node
		primary='' secondary=''
		for node in n1 n2 n3; do
			[[ $(grep -oi '"insync": *true' $lab/$node/data/persistent/.mirrors/*/copy.json | wc -l) == 2 ]] || continue
			if [[ -n $(ledger_dir $lab/$node/data) ]]; then primary=$node; else secondary=$node; fi
		done
		[[ -n $primary && -n $secondary ]]
	}
	check "mirrors: two copies are in sync" soon 600 in_sync
	check "mirrors: the Pod syncs" counts "$lab/$primary/data"

	# Huge pages take memory away without touching it. Each block that is written then passes through
	# the page cache three times: in the volume and in both images.
	before=$(pgrep -x skein-mirror)
	sync
	echo $((($(available) - 200) / 2)) >/proc/sys/vm/nr_hugepages
	echo "# mirrors: $(available) MiB of memory are available"
	check "mirrors: memory is short" test "$(available)" -lt 300
	check "mirrors: 128 MiB of buffered writes complete" \
		timeout 900 dd if=<(yes) iflag=fullblock of="$(ledger_dir "$lab/$primary/data")/fill" bs=1M count=128 conv=fsync
	echo 0 >/proc/sys/vm/nr_hugepages
	check "mirrors: the mirror processes have survived" same "$before" "$(pgrep -x skein-mirror)"
	check "mirrors: the copies are in sync after the writes" soon 600 in_sync

	# Without its agent, only the shim can stop the Pod on the isolated node.
	local old=$primary new=$secondary group
	pod_group() { find "$groups/$1" -mindepth 1 -maxdepth 1 -name '*-*-*-*-*'; }
	populated() { grep -qx 'populated 1' "$(pod_group "$1")/cgroup.events"; }
	check "mirrors: the Pod syncs before the partition" counts "$lab/$old/data"
	before=$(acked "$lab/$old/data") group=$(pod_group "$old")
	check "mirrors: the primary is cut off" skeind lab partition "$old" "$(printf '%s\n' n1 n2 n3 | grep -vx "$old" | paste -sd,)"
	check "mirrors: its agent crashes" skeind lab stop "$old"
	check "mirrors: a Pod starts on the mirror's node" soon 300 populated "$new"
	check "mirrors: the old Pod is frozen by then" same 1 "$(cat "$group/cgroup.freeze")"
	check "mirrors: the new Pod syncs" counts "$lab/$new/data"
	check "mirrors: it found every synced number" test "$(cat "$(ledger_dir "$lab/$new/data")/found")" -ge "$before"
	check "mirrors: the partition ends" skeind lab heal
	check "mirrors: the agent starts" skeind lab start "$old"
	killed() { ! populated "$old"; }
	check "mirrors: the old Pod is killed" soon 300 killed
	rejoined() { in_sync && same "$new $old" "$primary $secondary"; }
	check "mirrors: the old primary becomes the mirror" soon 600 rejoined
	check "mirrors: the Pod is deleted" skein delete deploy/ledger --timeout 5m
	check "mirrors: the images are equal" soon 300 cmp $lab/{"$old","$new"}/data/persistent/.mirrors/*/image
	{ skein events; tail -n 60 $lab/*/agent.log; } >/dev/console 2>&1
	check "mirrors: down" skeind lab down
	check "mirrors: no loop device is left" soon 30 detached
}
