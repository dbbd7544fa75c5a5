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

if [ -d /run/systemd/system ]; then
	echo "systemd=true"
	echo "service=$(systemctl is-active skein)"
	echo "enabled=$(systemctl is-enabled skein)"
fi

# allowed prints the rules of firewalld's zones that admit connections.
allowed() { firewall-cmd "$@" --list-all-zones | grep -E '^[[:space:]]+((services|ports|sources):|rule .* accept)' | tr ' ' '\n' | sort; }
if has ufw && ufw status | grep -q '^Status: active'; then
	echo "firewall=ufw"
	ufw show added | sed -n 's/^ufw /rule=ufw /p'
elif has firewall-cmd && firewall-cmd --state >/dev/null; then
	echo "firewall=firewalld"
	for port in $(firewall-cmd --list-ports); do echo "rule=port $port"; done
	for source in $(firewall-cmd --zone=trusted --list-sources); do echo "rule=source $source"; done
	if firewall-cmd --info-policy=skein | grep -q 'target: ACCEPT'; then echo "rule=policy"; fi
	if firewall-cmd --permanent --info-policy=skein >/dev/null; then echo "rule=saved policy"; fi
	if allowed | grep -qvxF "$(allowed --permanent)"; then echo "unsaved=true"; fi
elif has iptables && has dockerd && iptables -S DOCKER-USER >/dev/null; then
	echo "firewall=docker"
	iptables -S DOCKER-USER | sed 's/^/rule=/'
fi
exit 0
