#!/usr/bin/env bash
# `make demo` runs this script. It deploys the shop in agent/lab/shop on one node, and publishes a bad
# and a good image, which skein tries unattended. It then adds two nodes and cuts the power of each
# of the three. A customer orders during every step, and the shop must keep each acknowledged order.
# The script removes the lab when it exits, and exits 0 only if all checks passed.
set -euo pipefail
export LC_ALL=C
export PATH=$PATH:/usr/sbin:/sbin # for mkfs.ext4
cd "$(dirname "$0")/../.."

limit=60 # timeout of each wait, in seconds
port=${PORT:-7391}
shop_port=8391 # as in compose.yaml
registry=127.0.0.1:5391 # likewise
bin=$PWD/bin
export demo=$bin/payload/demo # the program in the demo images, which is also an HTTP client and a registry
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
	for pid in $customer_pid $registry_pid; do
		kill "$pid" 2>/dev/null || true
	done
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
customer_pid=
registry_pid=
trap finish EXIT
trap 'exit 130' INT TERM

can_mirror() { { : </dev/fuse && : </dev/loop-control && command -v mkfs.ext4; } &>/dev/null; }

# --- time ----------------------------------------------------------------------

now() { echo "${EPOCHREALTIME/./}"; } # in microseconds

seconds() { printf '%d.%d s' $(($1 / 1000000)) $(($1 % 1000000 / 100000)); }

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

# mirrored_on prints the node with the orders, but only while their mirror is in sync.
mirrored_on() { skein volume ls 2>/dev/null | awk '$1 == "shop/orders" && /: in sync/ && /used by/ { print $2 }'; }

in_sync() { [[ -n $(mirrored_on) ]]; }

# containers prints the name and restart count of each of the shop's containers.
containers() { skein get pods -n shop -o 'jsonpath={.items[*].metadata.name} {.items[*].status.containerStatuses[*].restartCount}'; }

# trial_reports saves skein's report of the last trial in $report, and checks that it contains $1.
trial_reports() {
	report=$(skein rollout history -o json 2>/dev/null | jq -r .trial)
	[[ $report == *"$1"* ]]
}

print_report() { note "skein reports: ${report//; /$'\n     '}"; }

migration_log=(skein logs deploy/db --since 5m --grep migration)

migration_deleted_orders() { [[ $("${migration_log[@]}" 2>/dev/null) == *"after deleting "[1-9]* ]]; }

# --- registry ------------------------------------------------------------------

# publish moves the tag shop:latest to the demo image of version $1.
publish() {
	local digest
	digest=$(jq -er --arg version "$1" '.manifests[]
		| select(.annotations["org.opencontainers.image.ref.name"] == $version).digest' "$work/images/index.json")
	ln -sf "../blobs/${digest/://}" "$work/images/tags/latest"
}

registry_responds() { "$demo" get "http://$registry/v2/shop/manifests/latest" &>/dev/null; }

start_registry() {
	mkdir -p "$work/images/tags"
	tar -xf "$bin/payload/demo.tar.zst" -C "$work/images"
	publish v1
	"$demo" registry "$registry" "$work/images" &
	registry_pid=$!
	await "the registry responds" registry_responds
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

# customer places orders at the URL $1, numbered after $2, until the file $3 exists. It repeats each
# order until the shop acknowledges it, and then prints its number and the time.
customer() {
	local number=$2
	until [[ -e $3 ]]; do
		number=$((number + 1))
		"$demo" post "$1" "$number" >/dev/null || return 1
		echo "$number ${EPOCHREALTIME/./}"
		sleep 0.05
	done
}
export -f customer

acknowledged() { wc -l <"$work/acknowledged"; }

has_acknowledged() { (($(acknowledged) >= $1)); }

await_orders() { await "the shop acknowledges orders" has_acknowledged $(($(acknowledged) + 10)); }

start_customer() {
	rm -f "$work/stop"
	touch "$work/acknowledged"
	earlier_orders=$(acknowledged)
	"$bin/skeind" lab exec "$entry" --name demo -- \
		bash -c 'customer "$@"' bash "$shop/orders" "$earlier_orders" "$work/stop" >>"$work/acknowledged" &
	customer_pid=$!
	await_orders
}

# longest_wait prints the longest time between two acknowledged orders since start_customer.
longest_wait() {
	seconds "$(awk -v first=$((earlier_orders + 1)) '
		NR > first && $2 - last > max { max = $2 - last }
		{ last = $2 }
		END { printf "%d", max }' "$work/acknowledged")"
}

# check_orders stops the customer after a few more orders, and checks that the shop has every order
# that it has ever acknowledged.
check_orders() {
	local missing
	await_orders
	touch "$work/stop"
	wait "$customer_pid" || fail "the customer gave up on an order"
	customer_pid=

	await "the shop lists its orders" get /orders
	missing=$(comm -23 <(cut -d ' ' -f 1 "$work/acknowledged" | sort) <(sort "$work/response") | wc -l)
	((missing == 0)) || fail "$missing of $(acknowledged) acknowledged orders are missing"
	note "The shop has all $(acknowledged) acknowledged orders. The customer's longest wait was $(longest_wait)."
}

# --- steps ---------------------------------------------------------------------

# start_lab passes its arguments to "skeind lab up".
start_lab() {
	section "Start one server: a real agent in a network namespace of this machine"
	start_registry
	show_briefly skeind lab up --name demo --port "$port" --nodes 1 "$@"
}

deploy_shop() {
	section "Run a shop from an ordinary Compose file"
	show cat compose.yaml
	show_briefly skein apply -f compose.yaml
	show skein ps
	visit_without ""
}

turn_on_updates() {
	section "Turn on automatic updates"
	NEXT_HOURS=$(date -u +%H:%M)-$(date -u -d '2 hours' +%H:%M)
	export NEXT_HOURS
	show cat updates.yaml
	show_briefly skein apply -f compose.yaml -f updates.yaml
}

bad_update() {
	section "A bad update undoes itself, while a customer is ordering"
	start_customer
	publish bad
	note "The registry has a new shop:latest. Its migration deletes every order, and then crashes."
	await "skein undoes the update" trial_reports "failed and was undone"
	await "the log shows that the migration deleted orders" migration_deleted_orders
	show "${migration_log[@]}"
	print_report
	await "the shop runs the old version" serves_version v1
	check_orders
}

good_update() {
	section "A good update installs itself"
	start_customer
	publish v2
	note "The registry has a fixed shop:latest."
	await "skein installs the update" trial_reports "was updated"
	print_report
	await "the shop runs the new version" serves_version v2
	check_orders
}

add_servers() {
	section "Add two servers"
	local before
	before=$(containers)
	start_customer
	show_briefly skeind lab up --name demo --nodes 3
	await "three nodes vote" three_voters
	if can_mirror; then
		await "the mirror is in sync" in_sync
		show skein volume ls
	fi
	[[ $(containers) == "$before" ]] || fail "a container has restarted"
	note "No container has restarted."
	check_orders
}

# pull_plug cuts the power of the node $1, and restores it after the shop has served without it.
pull_plug() {
	section "Pull the plug of $1"
	note "$(leader) leads the cluster, and $(mirrored_on) runs the database."
	visit_without "$1"
	start_customer
	show skeind lab kill "$1" --name demo
	check_orders

	show_briefly skeind lab start "$1" --name demo
	await "three nodes vote" three_voters
	await "the mirror is in sync again" in_sync
	note "$1 is back, and the mirror is in sync."
}

# pull_plug_without_mirror shows that the stateless service moves.
pull_plug_without_mirror() {
	section "Pull the plug of n1"
	visit_without n1
	show skeind lab kill n1 --name demo
	await "the web server runs on another node" serves_version v1
	note "The web server runs on another node."
}

if can_mirror; then
	start_lab --disk 6G # sparse virtual disks
	note "The lab's disks lose all unflushed writes in a power cut."
	show_briefly skein volume mirror --default
	note '"skein cluster up" does this for a new cluster.'
	deploy_shop
	turn_on_updates
	bad_update
	good_update
	add_servers
	for node in n1 n2 n3; do
		pull_plug "$node"
	done
else
	start_lab
	deploy_shop
	section "Skipped: the automatic updates, and the failover of the orders"
	note "Both need mirrored volumes. This host lacks the kernel module fuse or loop, or the package e2fsprogs."
	add_servers
	pull_plug_without_mirror
fi

section "Finished in $SECONDS s; removing the lab"
