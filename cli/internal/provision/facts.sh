# Prints facts about a host as KEY=VALUE lines. It changes nothing, and needs no more than a minimal
# system provides.
set +e
has() { command -v "$1" >/dev/null; }

echo "time=$(date +%s)"
echo "os=$(uname -s)"
echo "machine=$(uname -m)"
echo "hostname=$(uname -n)"
# Cloned disks share a machine ID, and containers share a boot ID.
echo "id=$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"

tmp=/var/tmp
if findmnt -no OPTIONS -T $tmp | grep -qw noexec; then tmp=/usr/local; fi
echo "tmp=$tmp"
for dir in $tmp /usr; do
	df -Pk "$dir" | { read -r _ && read -r _ _ _ free _ && echo "free=$free $dir"; }
done

for tool in tar gzip sha256sum timeout; do has $tool || echo "missing=$tool"; done
if has dpkg; then
	echo "dpkg=true"
	dpkg --status e2fsprogs | grep -q '^Status: .* installed$' || echo "missing=e2fsprogs"
fi

for program in /usr/bin/skeind /usr/local/bin/skeind; do
	if [ -x $program ]; then
		echo "program=$program"
		echo "version=$($program version)"
		break
	fi
done
if [ -e /usr/bin/skeind ] && ! dpkg --status skein | grep -q '^Status: .* installed$'; then echo "unfinished=true"; fi
echo "installed=$(cat /etc/skein/installed)"
echo "mirror-default=$(cat /etc/skein/mirror-default)"

if [ -d /run/systemd/system ]; then
	echo "systemd=true"
	echo "service=$(systemctl is-active skein)"
	echo "enabled=$(systemctl is-enabled skein)"
fi
exit 0
