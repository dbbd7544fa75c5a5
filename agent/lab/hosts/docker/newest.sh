#!/usr/bin/env bash
# newest.sh BASE DIR copies the root file system that system.sh and images.sh have built from BASE to DIR.
# It replaces Docker by that of Debian unstable, with the containerd image store. Run it as root.
#
# The rest of the system stays as it is, because newer versions of systemd need cgroup v2.
set -euo pipefail
base=$1 out=$(realpath -m "$2")
stamp=$(cat "$0" "$base/.made" "$base/opt/registry/.made" | cksum)
[[ $(cat "$out/.made" 2>/dev/null) != "$stamp" ]] || exit 0
root=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
cp -aT "$base" "$root"

in_root() { unshare --mount --net --pid --fork chroot "$root" env DEBIAN_FRONTEND=noninteractive LC_ALL=C sh -ec "$1" >/dev/null; }
printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d" # do not start services
chmod 755 "$root/usr/sbin/policy-rc.d"
in_root 'dpkg --remove docker.io tini'

work=$root/tmp/apt
mkdir -p "$work/lists/partial" "$work/debs/partial"
# shellcheck disable=SC2016
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -v security | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >"$work/sources.list"
apt=(apt-get -qq -o Debug::NoLocking=true -o APT::Sandbox::User=root -o Acquire::Retries=3
	-o "Dir::Etc::sourcelist=$work/sources.list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$work/lists"
	-o "Dir::State::status=$root/var/lib/dpkg/status" -o "Dir::Cache=$work/debs" -o Dir::Cache::archives=.)
"${apt[@]}" update
"${apt[@]}" install -y --download-only --no-install-recommends docker.io docker-cli docker-buildx containerd

in_root 'dpkg --force-unsafe-io --force-confold --install /tmp/apt/debs/*.deb
	systemctl --quiet disable docker.service docker.socket containerd.service'
rm -r "$work" "$root/usr/sbin/policy-rc.d"
echo '{"features": {"containerd-snapshotter": true}, "insecure-registries": ["registry.test:5000"]}' >"$root/etc/docker/daemon.json"

echo "$stamp" >"$root/.made"
rm -rf --one-file-system "$out"
mv "$root" "$out"
