#!/usr/bin/env bash
# container.sh DIR CGROUP runs labs in containers without volumes, on a Docker Engine of its own.
# TestDemoInContainer starts it in the checkout, in new network, mount and PID namespaces.
set -euo pipefail
work=$1 cgroup=$2

fail() { echo "$*" >&2; exit 1; }
(($$ == 1)) || fail 'this script must run in its own namespaces'

mount -t proc proc /proc
mount -t tmpfs tmpfs /run
[[ ! -d /etc/docker ]] || mount -t tmpfs tmpfs /etc/docker
ip link set lo up

# Docker 20.10 requests every capability for a privileged container, even one that the engine lacks.
# This runtime requests only those that the engine has, and then runs runc.
HELD=$(setpriv --dump | sed -n 's/^Capability bounding set: //p')
export HELD
cat >"$work/runtime" <<'END'
#!/bin/bash
if [[ " $* " =~ \ --bundle\ ([^ ]+) ]]; then
	config=${BASH_REMATCH[1]}/config.json
	jq '($ENV.HELD | split(",") | map("CAP_" + ascii_upcase)) as $held
		| .process.capabilities[] |= map(select(IN($held[])))' "$config" >"$config.new" && mv "$config.new" "$config"
fi
exec runc "$@"
END
chmod +x "$work/runtime"

unset "${!DOCKER_@}"
export DOCKER_HOST=unix:///run/engine.sock DOCKER_CONFIG=$work/client
dockerd --host "$DOCKER_HOST" --data-root "$work/docker" --cgroup-parent "/$cgroup" --storage-driver overlay2 \
	--bridge none --iptables=false --add-runtime "held=$work/runtime" --default-runtime held &>"$work/engine.log" &
timeout 60 sh -c 'until docker info; do sleep 0.2; done' &>/dev/null || fail "$(<"$work/engine.log")"

# The image is Debian with the built checkout and this host's jq and zstd.
mkdir -p "$work/added/skein" "$work/added/usr/lib" "$work/added/usr/bin"
cp -r --parents bin/skein bin/skeind bin/payload/demo{,.tar.zst} agent/lab/demo.sh agent/lab/shop "$work/added/skein"
cp /usr/bin/jq /usr/bin/zstd "$work/added/usr/bin"
ldd /usr/bin/jq | awk '/libjq|libonig/ { print $3 }' | xargs cp -t "$work/added/usr/lib"
mkdir "$work/image"
mount -t overlay -o "lowerdir=$work/added:$PWD/.cache/hosts" overlay "$work/image"
tar -c -C "$work/image" . | docker import - checkout

run() { docker run --rm --init --network none --workdir /skein "$@"; }

echo '== Without privileges, the lab names the remedy'
! run checkout bin/skeind lab up 2>"$work/refusal" || fail 'the lab started'
cat "$work/refusal"
grep -q -e --privileged "$work/refusal" || fail 'the message does not name --privileged'

# The loop devices that existed when the container started may all be in use.
echo '== The demo'
run --privileged checkout sh -ec 'rm -f /dev/loop[0-9]*; bash agent/lab/demo.sh' | tee "$work/demo"
! grep Skipped "$work/demo" || fail 'the demo skipped a step'

echo '== A lab without virtual disks'
run --privileged checkout sh -ec '
	rm -f /dev/loop[0-9]*
	bin/skeind lab up
	bin/skein run web --image skein/demo:v1 --replicas 3
	bin/skeind lab down
	test ! -e /var/lib/skein-lab/default'
