# Prints a host's firewall as KEY=VALUE lines. It changes nothing.
set +e
has() { command -v "$1" >/dev/null; }

ip -o -4 address show | while read -r _ link _ address _; do echo "address=${address%/*} $link"; done
uplink=$(ip -o -4 route show default | sed -n '1s/.* dev \([^ ]*\).*/\1/p')
echo "uplink=$uplink"

# allowed prints the rules of firewalld's zones that admit connections.
allowed() { firewall-cmd "$@" --list-all-zones | grep -E '^[[:space:]]+((services|ports|sources):|rule .* accept)' | tr ' ' '\n' | sort; }
if has ufw && ufw status | grep -q '^Status: active'; then
	echo "manager=ufw"
	ufw show added | sed -n "s/^ufw \(.*\) comment '$comment'$/noderule=\1/p"
elif has firewall-cmd && firewall-cmd --state >/dev/null; then
	echo "manager=firewalld"
	echo "zone=$(firewall-cmd --get-zone-of-interface="$uplink")"
	for name in $(firewall-cmd --permanent --get-policies); do echo "savedpolicy=$name"; done
	firewall-cmd --policy="$policy" --list-rich-rules | sed -n 's/^rule /noderule=rule /p'
	if allowed | grep -qvxF "$(allowed --permanent)"; then echo "unsaved=true"; fi
fi

if has iptables; then
	iptables-save | sed 's/^/iptables=/'
	if iptables --version | grep -q nf_tables; then
		echo "backend=nft"
		if grep -qx filter /proc/net/ip_tables_names; then iptables-legacy-save | sed 's/^/legacy=/'; fi
	fi
fi
nft list tables | while read -r _ family name; do
	case "$family $name" in
	*" skein" | *" skein-"*) ;;
	"ip "* | "inet "*) printf 'nft=%s\n' "$(nft --json list table "$family" "$name")" ;;
	esac
done

if has dockerd; then echo "docker=true"; fi
if [ -e "$unit" ]; then echo "dockerunit=true"; fi

# The files from which the host loads its rules at boot.
enabled() { systemctl is-enabled --quiet "$1"; }
for pair in netfilter-persistent:/etc/iptables/rules.v4 iptables:/etc/sysconfig/iptables iptables:/etc/iptables/iptables.rules; do
	if [ -f "${pair#*:}" ] && enabled "${pair%%:*}"; then echo "iptablesfile=${pair#*:}"; fi
done
for file in /etc/sysconfig/nftables.conf /etc/nftables.conf; do
	if [ -f $file ] && enabled nftables; then
		echo "nftfile=$file"
		# shellcheck disable=SC2046 # the included names may be patterns
		cat $file $(sed -n 's/^include "\(.*\)".*/\1/p' $file) | sed -n 's/^table \(ip\|inet\) \([^ {]*\) *{.*/nfttable=\1 \2/p'
		break
	fi
done
exit 0
