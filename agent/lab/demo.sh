#!/usr/bin/env bash
# `make demo` runs this script. It deploys an artifact server, a build server and a web server on
# three nodes, and subjects them to crashes, power failures, updates and a drain. It also fails over
# a mirrored volume. Each step checks its own result. The script removes the lab when it exits, and
# exits 0 only if all checks passed.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../.."

limit=30  # timeout of each wait, in seconds
rate=200  # requests per second during steps that must not drop any
port=${PORT:-7391}
demo=$PWD/bin/payload/demo # the program in the demo images, which is also an HTTP client
web=https://web.localhost  # on each node, this name resolves to that node's router
config=$(mktemp -d)
export SKEIN_CONFIG=$config/config.json # do not touch the user's contexts

skein() { bin/skein "$@"; }
skeind() { bin/skeind "$@"; }
section() { step=$1; printf '\n== %s\n' "$1"; }
note() { printf '   %s\n' "$*"; }
show() { printf '\n$ %s\n' "$*"; "$@"; }
fail() { printf '\nthe demo failed: %s\n' "$1" >&2; exit 1; }

finish() {
	code=$?
	trap - EXIT INT TERM
	[[ -z $client_pid ]] || kill "$client_pid" 2>/dev/null || true
	if ((code != 0)); then
		printf '\nStep "%s" failed. The end of each agent log:\n' "$step" >&2
		for log in /run/skein/lab/demo/*/agent.log; do
			[[ -f $log ]] && printf -- '--- %s\n' "$log" >&2 && tail -n 8 "$log" >&2
		done
	fi
	skeind lab down --name demo || code=1
	rm -rf "$config"
	exit "$((code != 0))"
}
step=start
client_pid=
trap finish EXIT
trap 'exit 130' INT TERM

# --- cluster queries -----------------------------------------------------------

# pods prints "name node" for each ready Pod. If $1 is given, it prints only the Pods of that app.
pods() {
	skein get pods ${1:+-l "app=$1"} --no-headers -o wide 2>/dev/null |
		awk '{ split($2, r, "/") } r[1] == r[2] && $3 == "Running" { print $1, $(NF-1) }' || true
}

# ready_nodes prints the number of ready nodes.
ready_nodes() { skein get nodes --no-headers 2>/dev/null | awk '$2 == "Ready"' | wc -l || true; }

leader() { skein get nodes --no-headers | awk '$4 == "yes" { print $1 }'; } # column LEADER

# other prints a ready node that is not among its arguments.
other() { skein get nodes --no-headers | awk -v not=" $* " '$2 == "Ready" && !index(not, " " $1 " ") { print $1; exit }'; }

address() { skein get svc "$1" -o json | jq -r .spec.clusterIP; }

# --- time ----------------------------------------------------------------------

now() { echo "${EPOCHREALTIME/./}"; } # in microseconds

# elapsed prints the seconds since the time $1.
elapsed() {
	local us=$(($(now) - $1))
	printf '%d.%02d s' $((us / 1000000)) $((us % 1000000 / 10000))
}

# await repeats a command until it succeeds; $1 describes the condition.
await() {
	local what=$1 start
	start=$(now)
	shift
	until "$@"; do
		(($(now) - start < limit * 1000000)) || fail "timed out after $limit s waiting until $what"
		sleep 0.1
	done
}

# --- clients ---------------------------------------------------------------------

# from runs the demo program in the network namespace of node $1.
from() { skeind lab exec "$1" --name demo -- "$demo" "${@:2}"; }

# build_artifact sends a request from node $1 to build the source $3 under the name $2.
build_artifact() {
	local start answer
	start=$(now)
	answer=$(from "$1" post "$web/build?name=$2" "$3") || fail "build $2 failed: $answer"
	digest=$(jq -r .digest <<<"$answer")
	note "$(jq -r '"Build \(.name) completed on \(.by)"' <<<"$answer") in $(elapsed "$start")."
}

# start_load sends requests without retries: to the web server through the router, and to the
# artifact server directly. stop_load ends the load and fails if any request failed.
start_load() {
	bin/skeind lab exec "$1" --name demo -- "$demo" ask --rate "$rate" "$web/" "http://$artifacts/artifacts/$digest" >"$config/results" &
	client_pid=$!
}

stop_load() {
	kill "$client_pid"
	wait "$client_pid" || true # failures are in the results
	client_pid=
	jq -r '"   \(.requests) requests, \(.failed) failed. The slowest took \(.slowest.ms) ms."' "$config/results"
	jq -e '.requests > 0 and .failed == 0' "$config/results" >/dev/null || fail "requests failed: $(jq -c .failures "$config/results")"
}

# --- steps -------------------------------------------------------------------------

# cut_power kills node $1 and waits until all Pods run on other nodes. The remaining arguments are
# a command to run as soon as the node is down.
cut_power() {
	local node=$1 name where start killing count=0 all
	shift
	declare -A known=()
	while read -r name where; do known[$name]=1; done < <(pods)
	all=${#known[@]}
	start=$(now)
	{ skeind lab kill "$node" --name demo && "$@"; } &
	killing=$!
	until ((count == all)); do
		(($(now) - start < limit * 1000000)) || fail "after $limit s only $count of $all Pods are ready"
		count=0
		while read -r name where; do
			[[ $where != "$node" ]] || continue
			count=$((count + 1))
			[[ -n ${known[$name]:-} ]] || note "$(printf '%-28s' "$name") is ready on $where after $(elapsed "$start")"
			known[$name]=1
		done < <(pods)
	done
	wait "$killing" || fail "killing $node failed, or the command that followed it failed"
	note "All $all Pods are ready after $(elapsed "$start")."
}

power_returns() {
	skeind lab heal --name demo
	await "three nodes are ready" three_ready
}
three_ready() { (($(ready_nodes) == 3)); }

begin() {
	section "Start three nodes in network namespaces, each with a real agent"
	show skeind lab up --name demo --port "$port"

	section "Deploy an artifact server, a build server and a web server, each with a name and HTTPS"
	show skein apply -f agent/lab/story --timeout "${limit}s"
	show skein get pods -o wide
	show skein get ingresses
	skein router ca >"$config/ca.crt"
	export SSL_CERT_FILE=$config/ca.crt # the clients verify the router's certificates
	artifacts=$(address artifacts)
	build_artifact n1 hello 'print "hello"'
	[[ $(from n2 get "$web/artifacts/$digest" | sha256sum) == "$digest  -" ]] || fail "the artifact does not match its digest"
	note "$web returns the artifact with sha256 ${digest:0:12}…"
}

restarted() { [[ $(skein get pods -l app=build -o json | jq '[.items[].status.containerStatuses[].restartCount] | add') == 1 ]]; }

build_server_crashes() {
	section "The build server crashes and is restarted"
	local before=$digest
	from n1 get "https://build.localhost/exit?code=3" >/dev/null
	build_artifact n1 hello 'print "hello"'
	[[ $digest == "$before" ]] || fail "the same source produced a different artifact"
	await "the Pod reports its restart" restarted
	show skein get pods -l app=build
}

build_node_fails() {
	section "The build server's node loses power"
	local node
	node=$(pods build | awk '{ print $2 }')
	[[ -n $node ]] || fail "no build server is running"
	note "Killing $node, and requesting a build during the outage."
	cut_power "$node" build_artifact "$(other "$node")" outage 'print "outage"'
	power_returns
	show skein get nodes
}

database_node_fails() {
	section "A database's node loses power, and its mirrored volume loses nothing"
	if ! { : <>/dev/fuse && : <>/dev/loop-control; } 2>/dev/null; then
		note "Skipped: mirrored volumes need the kernel modules fuse and loop."
		return
	fi
	local node client url acknowledged stored
	show skein volume mirror --default # as "skein cluster up" does
	show skein run orders --image skein/demo:v1 --port 8080 --volume orders:/data -- lines /data
	show skein expose deploy/orders --port 80
	await "the mirror is in sync" mirror_in_sync
	show skein volume ls
	node=$(pods orders | awk '{ print $2 }')
	client=$(other "$node")
	url=http://$(address orders)/lines
	for _ in {1..20}; do acknowledged=$(from "$client" post "$url" order) || fail "an order failed: $acknowledged"; done
	note "$acknowledged orders are acknowledged. Killing $node."
	cut_power "$node"
	stored=$(from "$client" post "$url" order) || fail "an order failed: $stored"
	((stored > acknowledged)) || fail "the next order has the number $stored, so acknowledged orders were lost"
	note "The next order has the number $stored: none was lost."
	power_returns
	await "the mirror is in sync" mirror_in_sync
	show skein volume ls
	skein delete deploy/orders svc/orders &>/dev/null || fail "cannot delete the database"
}
mirror_in_sync() { [[ $(skein volume ls 2>/dev/null) == *": in sync"* ]]; }

new_version() {
	section "Update the artifact server at $rate requests per second"
	start_load n1
	show skein set image deploy/artifacts artifacts=skein/demo:v2
	stop_load
	jq -r '.servers | "   \(.["artifacts/v1"]) responses came from v1 and \(.["artifacts/v2"]) from v2."' "$config/results"
	jq -e '.servers["artifacts/v2"] > 0' "$config/results" >/dev/null || fail "the new version received no requests"
}

bad_version() {
	section "Deploy a broken version, which is rolled back automatically"
	local code=0
	start_load n1
	show skein set image deploy/artifacts artifacts=skein/demo:bad || code=$?
	stop_load
	((code == 4)) || fail "exit code $code, want 4: rolled back"
	jq -e '.servers["artifacts/bad"] == null' "$config/results" >/dev/null || fail "the broken version received requests"
	show skein rollout history deploy/artifacts
}

maintenance() {
	section "Drain a node without dropping a request"
	local node
	node=$(pods | awk '$2 != "n1" { print $2 }' | sort | uniq -c | sort -k1,1nr -k2 | awk 'NR == 1 { print $2 }')
	[[ -n $node ]] || fail "all Pods are on n1"
	note "Pods on $node: $(pods | awk -v node="$node" '$2 == node' | wc -l)"
	start_load n1
	show skein node drain "$node"
	stop_load
	[[ -z $(pods | awk -v node="$node" '$2 == node') ]] || fail "Pods are still running on $node"
	show skein node uncordon "$node"
}

autoscaling() {
	section "Scale up with the requests, and back down"
	local start
	show skein autoscale deploy/web --min 2 --max 6 --requests 5
	skein patch hpa/web -p '{"spec":{"behavior":{"scaleDown":{"stabilizationWindowSeconds":5}}}}' >/dev/null # the default is 60
	start=$(now)
	bin/skeind lab exec n1 --name demo -- "$demo" ask --rate 25 "$web/" >"$config/results" &
	client_pid=$!
	await "the web server has more Pods" more_pods
	note "Scaled up to $(pods web | wc -l) Pods in $(elapsed "$start")."
	stop_load
	start=$(now)
	await "the web server has two Pods again" two_pods
	note "Scaled down to 2 Pods in $(elapsed "$start")."
	show skein describe hpa/web
	skein delete hpa/web >/dev/null
}
more_pods() { (($(pods web | wc -l) >= 4)); }
two_pods() { (($(pods web | wc -l) == 2)); }

leader_fails() {
	section "The leader's node loses power"
	local node
	node=$(leader)
	[[ -n $node ]] || fail "there is no leader"
	note "Killing $node."
	cut_power "$node"
	build_artifact "$(other "$node")" recovered 'print "recovered"'
	show skein get nodes
	show skein get pods -o wide
}

# explains runs "skein explain $1" and checks that the output contains $2. The remaining arguments
# are a prefix for the command.
explains() {
	local text
	text=$("${@:3}" bin/skein explain "$1")
	printf '\n$ skein explain %s\n%s\n' "$1" "$text"
	[[ $text == *"$2"* ]] || fail "the explanation of $1 does not contain: $2"
}

what_happened() {
	section "Ask the new leader what happened"
	show skein describe deploy/artifacts
	explains deploy/artifacts "was rolled back"
	explains "pod/$(pods build | awk '{ print $1 }')" "moved here from"
	# Run the command on a node, because another lab or program may be using port 443 on the host.
	SKEIN_SOCKET=/run/skein/lab/demo/$(leader)/skein.sock explains "$web" "responded with 200" skeind lab exec "$(leader)" --name demo --
}

begin
build_server_crashes
build_node_fails
database_node_fails
new_version
bad_version
maintenance
autoscaling
leader_fails
what_happened

section "Finished in $SECONDS s; removing the lab"
