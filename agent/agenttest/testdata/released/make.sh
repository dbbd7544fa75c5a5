#!/usr/bin/env bash
# make.sh RELEASE regenerates the fixture in the directory RELEASE from that directory's
# manifests.yaml. It needs root. See README.md.
set -euo pipefail
release=${1:?usage: make.sh RELEASE}
here=$(cd "$(dirname "$0")" && pwd)/$release
root=$(git -C "$here" rev-parse --show-toplevel)
name=${LAB:-made} port=${PORT:-7399}
work=$(mktemp -d)
unset "${!AWS_@}" # a backup schedule would store the caller's credentials and certificates
export SKEIN_CONFIG=$work/config.json
lab() { "$work/bin/skeind" lab "$1" --name "$name" "${@:2}"; }
skein() { "$work/bin/skein" --context "lab-$name" "$@"; }
# skein_on_node runs the CLI where it can reach the bucket.
skein_on_node() { SKEIN_CONFIG=$work/none.json SKEIN_SOCKET=/run/skein/lab/$name/n1/skein.sock lab exec n1 -- "$work/bin/skein" "$@"; }
# since FIRST succeeds if the release is FIRST or a later one.
since() { git -C "$root" merge-base --is-ancestor "$1" "$release"; }
v020=c7227f7 v030=3c9fb031 v040=4f02f310 v050=a39b8f5e v060=d427d31d
trap '[[ ! -x $work/bin/skeind ]] || lab down; rm -rf --one-file-system "$work"' EXIT

# The only change to the released build: its nodes report a fictional machine.
git -C "$root" archive "$release" | tar -x -C "$work"
sysinfo=$work/agent/node/sysinfo/sysinfo.go
[[ -e $sysinfo ]] || sysinfo=$work/agent/machine.go
sed -i -e 's|unix.ByteSliceToString(uts.Release\[:\])|"6.12.0"|' \
	-e 's|firstLine("/etc/machine-id")|"0123456789abcdef0123456789abcdef"|' \
	-e 's|firstLine("/proc/sys/kernel/random/boot_id")|"01234567-89ab-cdef-0123-456789abcdef"|' \
	-e 's|int64(runtime.NumCPU()) \* 1000|4000|' \
	-e 's|return kb << 10, nil|return min(kb, 8 << 20) << 10, nil|' \
	-e 's|int64(fs.Blocks) \* fs.Bsize|min(&, 100 << 30)|' \
	-e 's|osName(),|"Debian GNU/Linux 13 (trixie)",|' "$sysinfo"
make -C "$work" build VERSION="$release"

echo correct horse battery staple >"$work/passphrase"
if since $v050; then # a backup of another cluster
	lab up --nodes 1 --port "$port"
	skein create namespace moved
	skein create configmap notes -n moved --from-literal from=elsewhere
	skein backup create "$work/backups/" -n moved --passphrase-file "$work/passphrase"
	lab down
fi

nodes=(n1 n2)
! since $v040 || nodes+=(n3) # a smaller cluster gives volumes no mirror
lab up --nodes ${#nodes[@]} --port "$port"
if since $v060; then # an incident
	lab kill n3
	sleep 90 # a shorter outage is not recorded
	lab heal
	skein wait node/n3 --for condition=Ready
fi
sed '/args: /d' "$here/manifests.yaml" | skein apply -f - # start with working versions
skein set image deploy/web web=skein/demo:v2 # roll out,
skein rollout undo deploy/web                # undo the rollout,
skein apply --force -f "$here/manifests.yaml" || true # and apply one that fails and is rolled back
if since $v030; then # objects that only commands create
	go build -C "$root" -o "$work/outside" "${here%/*}/outside.go"
	lab exec n1 -- "$work/outside" & # killed with the node
	(mkdir "$work/images" && cd "$work/images" && bash "$root/agent/lab/labtest/testdata/released/files/prepare.sh" "$(go env GOARCH)")
	skein image push app:v3 -f "$work/images/app.tar"
	skein token create --role edit -n shop -q >/dev/null
	skein notify add webhook http://10.213.0.1:9000/hook --after 1s
	skein notify silence namespace/films --for 7d
	export AWS_ENDPOINT_URL=http://10.213.0.1:9000 AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret
	skein_on_node backup create s3://backups/shop -n shop --schedule @daily --passphrase-file "$work/passphrase"
fi
if since $v040; then
	echo 'first entry' >"$work/images/journal"
	tar -c -C "$work/images" journal | skein volume import journal - --size 32Mi
	skein volume mirror journal # keeps the directory from before the conversion
	skein_on_node backup create s3://backups/cluster --incremental --schedule @daily --passphrase-file "$work/passphrase"
	skein image expire app --keep 10
	echo token | skein dns add example.test --provider cloudflare --endpoint http://10.213.0.1:9000/dns --token-file - --private
	echo token | skein create addresspool routed --addresses 203.0.113.50 --provider webhook --url http://10.213.0.1:9000/hook --token-file -
	skein cluster reboot --window 'sun 03:00-05:00 Europe/Berlin' --yes # only stored: lab nodes cannot reboot
	pod=$(skein get pods -l app=tuned -q)
	skein debug "$pod" --image skein/demo:v1 -- /bin/demo exit
	curl -fsS -o /dev/null --unix-socket "/run/skein/lab/$name/n1/skein.sock" -X PATCH \
		-H 'Content-Type: application/strategic-merge-patch+json' \
		-d '{"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "200m"}}}]}}' \
		"http://localhost/api/v1/namespaces/default/pods/$pod/resize"
fi
if since $v050; then
	# A project stores the path of its file, so the file comes from standard input.
	for version in 1 2 3; do
		VERSION=$version skein apply -f - <"$here/compose.yaml"
	done
	skein rollout undo -p blog --data --yes
	skein volume snapshot posts -n blog --name before-upgrade
	VERSION=4 skein apply -f - -p pr-12 --data-from blog --ttl 3d <"$here/compose.yaml"
	skein backup restore "$work/backups/" -n moved --passphrase-file "$work/passphrase"
	skein_on_node backup create s3://backups/blog -n blog --incremental --schedule @daily --passphrase-file "$work/passphrase" \
		--keep-daily 60d --keep-monthly 365d --keep-min 5
fi
if since $v060; then # a trial that passes, and one that is undone
	MIGRATION='print 1' skein apply -f - <"$here/tried.yaml"
	MIGRATION='print 2' skein apply -f - --trial <"$here/tried.yaml"
	MIGRATION='exit 1' skein apply -f - --trial <"$here/tried.yaml" || (($? == 4))
fi
skein node cordon n2
sleep 25 # wait for status reports and volume replication

kinds=(namespaces nodes configmaps secrets deployments revisions pods services endpointslices poddisruptionbudgets networkpolicies)
! since $v020 || kinds+=(
	statefulsets daemonsets replicasets replicationcontrollers jobs cronjobs
	persistentvolumeclaims persistentvolumes storageclasses resourcequotas limitranges priorityclasses
	addresspools endpoints serviceaccounts roles clusterroles rolebindings clusterrolebindings
)
! since $v030 || kinds+=(
	leases ingresses ingressclasses routers tlscertificates gatewayclasses gateways httproutes grpcroutes referencegrants
	customresourcedefinitions widgets regions mutatingwebhookconfigurations validatingwebhookconfigurations
	validatingadmissionpolicies validatingadmissionpolicybindings
)
! since $v040 || kinds+=(apiservices controllerrevisions podtemplates runtimeclasses)
! since $v020 || kinds+=(horizontalpodautoscalers) # last, because their status changes most often
for kind in "${kinds[@]}"; do
	skein get "$kind" -A -o json
done | jq -s '[.[].items[] | select(.metadata.name | startswith("system-") | not)
	| select(.kind != "StorageClass" or .metadata.name != "mirrored")
	| select(.kind != "Endpoints" or .metadata.ownerReferences == null)]' >"$here/objects.json" # without objects that are not stored
skein snapshot save "$here/cluster.snap"

# The tests read the log of n1, so it loses power first. It is the leader, and of two nodes the
# only voter.
for node in "${nodes[@]}"; do
	lab kill "$node"
done
for node in "${nodes[@]}"; do
	mkdir -p "$work/data/$node"
	(cd "/run/skein/lab/$name/$node/data" && cp -r --parents epoch format identity raft replica "$work/data/$node")
done
tar -c -C "$work/data" --owner=0 --group=0 --numeric-owner --sort=name "${nodes[@]}" | zstd -q -19 -f -o "$here/data.tar.zst"
ls -l "$here"
