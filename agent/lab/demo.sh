#!/usr/bin/env bash
# `make demo` runs this script. It deploys the shop in agent/lab/shop on three nodes, cuts the power
# of the node with the orders, and undoes a bad migration. It then updates the shop and cuts the
# leader's power, both under load. Each step checks its own result. The script removes the lab when
# it exits, and exits 0 only if all checks passed.
set -euo pipefail
export LC_ALL=C
export PATH=$PATH:/usr/sbin:/sbin # for mkfs.ext4
cd "$(dirname "$0")/../.."

limit=60 # timeout of each wait, in seconds
rate=200 # requests per second in the steps under load
port=${PORT:-7391}
shop_port=8391 # as in compose.yaml
bin=$PWD/bin
export demo=$bin/payload/demo # the program in the demo images, which is also an HTTP client
work=$(mktemp -d)

# Do not touch the user's contexts. The other variables may name a real cluster or project.
export SKEIN_CONFIG=$work/config.json
unset SKEIN_SOCKET SKEIN_SERVER SKEIN_TOKEN SKEIN_CA SKEIN_CONTEXT SKEIN_NAMESPACE "${!COMPOSE_@}"

# Work outside the checkout, or each release would be labeled with skein's own commit.
cp -r agent/lab/shop "$work/shop"
cd "$work/shop"

skein() { "$bin/skein" "$@"; }
skeind() { "$bin/skeind" "$@"; }
section() { step=$1; printf '\n== %s\n' "$1"; }
note() { printf '   %s\n' "$*"; }
show() { printf '\n$ %s\n' "$*"; "$@"; }
fail() { printf '\nthe demo failed: %s\n' "$1" >&2; exit 1; }

# show_briefly is like show, but prints the command's output only if it fails.
show_briefly() {
	printf '\n$ %s\n' "$*"
	"$@" &>"$work/output" || fail "$(<"$work/output")"
}

finish() {
	code=$?
	trap - EXIT INT TERM
	[[ -z $client_pid ]] || kill "$client_pid" 2>/dev/null || true
	if ((code != 0)); then
		printf '\nStep "%s" failed.\n' "$step" >&2
		for log in /run/skein/lab/demo/*/agent.log; do
			[[ -f $log ]] && printf -- '--- the end of %s\n' "$log" >&2 && tail -n 8 "$log" >&2
		done
	fi
	skeind lab down --name demo || code=1
	rm -rf "$work"
	exit "$((code != 0))"
}
step=start
client_pid=
trap finish EXIT
trap 'exit 130' INT TERM

can_mirror() { { : </dev/fuse && : </dev/loop-control && command -v mkfs.ext4; } &>/dev/null; }

# --- time ----------------------------------------------------------------------

now() { echo "${EPOCHREALTIME/./}"; } # in microseconds

seconds() { printf '%d.%d s' $(($1 / 1000000)) $(($1 % 1000000 / 100000)); }

# elapsed prints the seconds since the time $1.
elapsed() { seconds $(($(now) - $1)); }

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

# --- cluster queries -----------------------------------------------------------

# nodes prints the columns NAME, STATUS, VOTER and LEADER, among others.
nodes() { skein get nodes --no-headers 2>/dev/null; }

three_voters() { (($(nodes | awk '$2 == "Ready" && $3 == "yes"' | wc -l) == 3)); }

leader() { nodes | awk '$2 == "Ready" && $4 == "yes" { print $1 }'; }

# leader_is_not reports whether a node other than $1 leads.
leader_is_not() { [[ $(leader) != @(""|"$1") ]]; }

# mirrored_on prints the node with the orders, but only while their mirror is in sync.
mirrored_on() { skein volume ls 2>/dev/null | awk '$1 == "shop/orders" && /: in sync/ && /used by/ { print $2 }'; }

in_sync() { [[ -n $(mirrored_on) ]]; }

# web_runs_without reports whether all three web servers are ready on nodes other than $1.
web_runs_without() {
	skein get pods -n shop -l app=web -o json 2>/dev/null | jq -e --arg node "$1" '[.items[]
		| select(.spec.nodeName != $node and .metadata.deletionTimestamp == null)
		| .status.conditions[]? | select(.type == "Ready" and .status == "True")] | length == 3' >/dev/null
}

# --- clients -------------------------------------------------------------------

# visit_without lets the clients use the shop's published port on a node other than $1. They run in
# that node's network namespace.
visit_without() {
	entry=n1
	[[ $1 != n1 ]] || entry=n2
	shop=http://$(skein get node "$entry" -o json | jq -er '.status.addresses[0].address'):$shop_port
	await "the shop responds" get /
}

# get saves the shop's response for the path $1 in $work/response.
get() { skeind lab exec "$entry" --name demo -- "$demo" get "$shop$1" >"$work/response" 2>/dev/null; }

serves_version() { get / && [[ $(jq -r .version "$work/response") == "$1" ]]; }

# start_client runs a command in the background, with its output in the file $1.
start_client() {
	: >"$1"
	"$bin/skeind" lab exec "$entry" --name demo -- "${@:2}" >>"$1" &
	client_pid=$!
}

# customer places orders at the URL $1 until the file $2 exists. It repeats each order until the shop
# acknowledges it, and then prints its number and the time.
customer() {
	local number=0
	until [[ -e $2 ]]; do
		number=$((number + 1))
		"$demo" post "$1" "$number" >/dev/null || return 1
		echo "$number ${EPOCHREALTIME/./}"
		sleep 0.05
	done
}
export -f customer

start_customer() { start_client "$work/acknowledged" bash -c 'customer "$@"' bash "$shop/orders" "$work/stop"; }

stop_customer() {
	touch "$work/stop"
	wait "$client_pid" || fail "the customer gave up on an order"
	client_pid=
}

acknowledged() { wc -l <"$work/acknowledged"; }

has_acknowledged() { (($(acknowledged) >= $1)); }

# longest_wait prints the longest time between two acknowledged orders.
longest_wait() {
	seconds "$(awk 'NR > 1 && $2 - last > max { max = $2 - last } { last = $2 } END { printf "%d", max }' "$work/acknowledged")"
}

# expect_missing checks that the shop lacks exactly $1 of the acknowledged orders.
expect_missing() {
	local all missing
	await "the shop lists its orders" get /orders
	all=$(acknowledged)
	missing=$(comm -23 <(cut -d ' ' -f 1 "$work/acknowledged" | sort) <(sort "$work/response") | wc -l)
	note "The shop has $((all - missing)) of the $all acknowledged orders."
	((missing == $1)) || fail "$missing acknowledged orders are missing, want $1"
}

# start_load requests the shop's front page, without retries.
start_load() {
	start_client "$work/results" "$demo" ask --rate "$rate" "$shop/"
	sleep 1
}

# stop_load ends the load, and fails if more than $1 requests failed.
stop_load() {
	kill "$client_pid"
	wait "$client_pid" || true # failures are in the results
	client_pid=
	[[ -s $work/results ]] || fail "the load generator printed no results"
	jq -r '"   \(.requests) requests, \(.failed) failed. The slowest took \(.slowest.ms) ms."' "$work/results"
	jq -e --argjson allowed "$1" '.failed <= $allowed' "$work/results" >/dev/null ||
		fail "requests failed: $(jq -c .failures "$work/results")"
}

# --- steps ---------------------------------------------------------------------

# start_lab passes its arguments to "skeind lab up".
start_lab() {
	section "Start three nodes on this machine, each with a real agent"
	show_briefly skeind lab up --name demo --port "$port" "$@"
	await "three nodes vote" three_voters
}

deploy_shop() {
	section "Run a shop from a Compose file that says nothing about skein"
	show cat compose.yaml
	show skein apply -f compose.yaml
	show skein ps -o wide
}

pull_the_plug() {
	section "Pull the plug of the node with the orders, while a customer is ordering"
	local node
	await "the mirror is in sync" in_sync
	show skein volume ls
	node=$(mirrored_on)
	[[ -n $node ]] || fail "the mirror did not stay in sync"

	visit_without "$node"
	start_customer
	await "the shop acknowledges orders" has_acknowledged 30
	note "The shop has acknowledged $(acknowledged) orders so far."

	show skeind lab kill "$node" --name demo
	note "$node has no power, and its disk has lost all unflushed writes."
	await "the shop acknowledges orders again" has_acknowledged $(($(acknowledged) + 30))
	stop_customer
	note "The shop is back. The customer's longest wait between two orders was $(longest_wait)."
	expect_missing 0

	show skeind lab start "$node" --name demo
	await "three nodes vote" three_voters
	await "the mirror is in sync again" in_sync
	show skein volume ls
}

bad_migration() {
	section "Release a new version with a bad migration"
	show cat migration.yaml
	show skein apply -f compose.yaml -f migration.yaml
	await "the shop runs the new version" serves_version v2
	expect_missing "$(acknowledged)"

	section "Undo the release, with its data"
	local start
	start=$(now)
	show skein rollout undo --data --yes
	await "the shop runs the old version" serves_version v1
	expect_missing 0
	note "The old version and its data were back after $(elapsed "$start")."
}

rolling_update() {
	section "Update the web servers at $rate requests per second"
	visit_without ""
	start_load
	show skein apply -f compose.yaml -f update.yaml
	stop_load 0
	jq -r '.servers | "   \(.["shop/v1"]) responses came from v1 and \(.["shop/v2"]) from v2."' "$work/results"
	jq -e '.servers | .["shop/v1"] > 0 and .["shop/v2"] > 0' "$work/results" >/dev/null || fail "one version received no requests"
}

leader_fails() {
	section "Pull the leader's plug at $rate requests per second"
	local node start
	node=$(leader)
	[[ -n $node ]] || fail "there is no leader"
	visit_without "$node"
	start_load

	start=$(now)
	show skeind lab kill "$node" --name demo
	await "another node leads" leader_is_not "$node"
	await "all web servers run on the other nodes" web_runs_without "$node"
	note "$(leader) leads, and all three web servers are ready again after $(elapsed "$start")."
	stop_load 10 # the requests that the node had already accepted
	show skein get nodes
}

if can_mirror; then
	start_lab --disk 6G # sparse virtual disks, which lose unflushed writes in a power cut
	show skein volume mirror --default
	note '"skein cluster up" does this for a new cluster.'
	deploy_shop
	pull_the_plug
	bad_migration
else
	start_lab
	deploy_shop
	section "Skipped: the power cut of the node with the orders, and the undo of a bad migration"
	note "Both need mirrored volumes. This host lacks the kernel module fuse or loop, or the package e2fsprogs."
fi
rolling_update
leader_fails

section "Finished in $SECONDS s; removing the lab"
