#!/usr/bin/env bash
# system.sh BASE DIR COMPOSE copies the root file system of lab hosts from BASE to DIR, and installs
# Debian's Docker, the program COMPOSE and a registry there. Docker is disabled. Run it as root.
#
# Each host serves its own /opt/registry as registry.test:5000. images.sh fills that directory.
set -euo pipefail
base=$1 out=$(realpath -m "$2") compose=$3
stamp=$(cat "$0" "$base/.made" "$compose" | cksum)
[[ $(cat "$out/.made" 2>/dev/null) != "$stamp" ]] || exit 0
root=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
cp -aT "$base" "$root"

packages=(docker.io docker-registry)
! apt-cache show docker-cli 2>/dev/null | grep -q '^Package' || packages+=(docker-cli) # since Debian 13
mkdir -p "$root/tmp/debs/partial"
apt-get -qq install -y --download-only --no-install-recommends -o Debug::NoLocking=true -o APT::Sandbox::User=root \
	-o "Dir::State::status=$root/var/lib/dpkg/status" -o "Dir::Cache=$root/tmp/debs" -o Dir::Cache::archives=. "${packages[@]}"

printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d" # do not start services
chmod 755 "$root/usr/sbin/policy-rc.d"
unshare --mount --net --pid --fork chroot "$root" sh -ec '
	DEBIAN_FRONTEND=noninteractive LC_ALL=C dpkg --force-unsafe-io --install /tmp/debs/*.deb
	systemctl --quiet disable docker.service docker.socket containerd.service' >/dev/null
rm -r "$root/tmp/debs" "$root/usr/sbin/policy-rc.d"
install -D "$compose" "$root/usr/libexec/docker/cli-plugins/docker-compose"

# put PATH writes standard input to a file of the hosts.
put() { install -D -m 644 /dev/stdin "$root$1"; }

put /etc/docker/daemon.json <<<'{"storage-driver": "overlay2"}'
put /etc/docker/registry/config.yml <<'END'
version: 0.1
log: {level: error, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: /opt/registry}}
http: {addr: "127.0.0.1:5000"}
END
put /etc/systemd/system/docker-registry.service.d/lab.conf <<'END'
[Service]
User=root
Environment=OTEL_TRACES_EXPORTER=none
ExecStartPre=sh -c 'grep -q registry.test /etc/hosts || { echo 127.0.0.1 registry.test >>/etc/hosts; sync /etc/hosts; }'
END
put /etc/skein/certs.d/registry.test:5000/hosts.toml <<<'server = "http://registry.test:5000"'

# A host's root directory is an overlay. The projects need an ordinary file system, like /var/lib.
mkdir "$root/var/lib/srv"
put /etc/fstab <<<'/var/lib/srv /srv none bind'

echo "$stamp" >"$root/.made"
rm -rf --one-file-system "$out"
mv "$root" "$out"
