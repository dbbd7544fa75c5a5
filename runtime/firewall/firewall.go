// Package firewall finds the packet filters that other programs have installed on this host, and
// returns the commands that let the cluster's traffic through them.
//
// In netfilter, an "accept" in one table does not override a "drop" in another. Forwarded packets
// therefore need rules among those of iptables, which [Chains] describes. The package changes no rule
// of another program.
package firewall

import (
	"fmt"
	"net/netip"
	"slices"
)

// A Manager is the program that owns a filter.
type Manager string

// The managers that are recognized. Any other filter belongs to IPTables or NFTables.
const (
	UFW       Manager = "ufw"
	Firewalld Manager = "firewalld"
	Docker    Manager = "Docker"
	IPTables  Manager = "iptables"
	NFTables  Manager = "nftables"
)

// A Filter is a rule set that may drop packets.
type Filter struct {
	Manager Manager
	Legacy  bool   // the rules are in legacy iptables, not in nftables
	Chain   string // for NFTables: the family, table and chain, in nft syntax
}

// A Host lists the filters of this host. A packet must pass every filter on its path.
type Host struct {
	Input   []Filter // for packets to the host itself
	Forward []Filter // for packets between Pods and anything other than the host
}

// A Fix holds the commands that allow some traffic. It is empty if no filter is on the traffic's
// path.
type Fix struct {
	Managers []Manager
	Commands []string // for a root shell
	Volatile bool     // a reboot undoes some of the commands
}

const firewalldReload = "firewall-cmd --reload"

// ManageCommand makes the agent maintain its Chains.
const ManageCommand = "echo SKEIN_MANAGE_FIREWALL=true >>/etc/default/skein && systemctl restart skein"

// AllowForwarding returns the fix for packets from and to Pods. Visitors of published ports still pass
// the owner's rules.
func (h Host) AllowForwarding(pods netip.Prefix) Fix {
	out := fix(h.Forward, func(f Filter) []string {
		switch f.Manager {
		case Firewalld:
			return append([]string{trustInFirewalld(pods)}, AllowClientsInFirewalld()...)
		case NFTables:
			return []string{
				f.nft("ip saddr %s", pods),
				f.nft("ip daddr %s ct status and dnat == 0", pods),
				fmt.Sprintf("nft add rule %s ip daddr %s accept", f.Chain, pods),
			}
		default:
			return []string{ManageCommand}
		}
	})
	out.Volatile = slices.Contains(out.Managers, NFTables)
	return out
}

// AllowDNS returns the fix for Pods' UDP and TCP queries to the resolver on this host.
func (h Host) AllowDNS(pods netip.Prefix, resolver netip.Addr) Fix {
	return fix(h.Input, func(f Filter) []string {
		switch f.Manager {
		case UFW:
			return []string{fmt.Sprintf("ufw allow from %s to %s port 53", pods, resolver)}
		case Firewalld:
			return []string{trustInFirewalld(pods), firewalldReload}
		case NFTables:
			return []string{f.nft("ip saddr %s ip daddr %s", pods, resolver)}
		default:
			return []string{f.iptables("INPUT -s %s -d %s", pods, resolver)}
		}
	})
}

// AllowUDP returns the fix for a UDP port of this host.
func (h Host) AllowUDP(port uint16) Fix {
	return fix(h.Input, func(f Filter) []string {
		switch f.Manager {
		case UFW:
			return []string{fmt.Sprintf("ufw allow %d/udp", port)}
		case Firewalld:
			return []string{fmt.Sprintf("firewall-cmd --permanent --add-port=%d/udp", port), firewalldReload}
		case NFTables:
			return []string{f.nft("udp dport %d", port)}
		default:
			return []string{f.iptables("INPUT -p udp --dport %d", port)}
		}
	})
}

// AllowTCP returns the fix for TCP ports of this host.
func (h Host) AllowTCP(ports ...uint16) Fix {
	return fix(h.Input, func(f Filter) (out []string) {
		for _, port := range ports {
			switch f.Manager {
			case UFW:
				out = append(out, fmt.Sprintf("ufw allow %d/tcp", port))
			case Firewalld:
				out = append(out, fmt.Sprintf("firewall-cmd --permanent --add-port=%d/tcp", port))
			case NFTables:
				out = append(out, f.nft("tcp dport %d", port))
			default:
				out = append(out, f.iptables("INPUT -p tcp --dport %d", port))
			}
		}
		if f.Manager == Firewalld {
			out = append(out, firewalldReload)
		}
		return out
	})
}

func trustInFirewalld(pods netip.Prefix) string {
	return fmt.Sprintf("firewall-cmd --permanent --zone=trusted --add-source=%s", pods)
}

// AllowClientsInFirewalld returns the commands that let firewalld forward packets from any address
// to Pods, provided that the Pod range is in the zone "trusted". The zone alone allows only packets
// from Pods.
func AllowClientsInFirewalld() []string {
	const policy = "firewall-cmd --permanent --policy=skein "
	return []string{
		"firewall-cmd --permanent --new-policy=skein",
		policy + "--add-ingress-zone=ANY", policy + "--add-egress-zone=trusted", policy + "--set-target=ACCEPT",
		firewalldReload,
	}
}

func (f Filter) nft(match string, args ...any) string {
	return "nft insert rule " + f.Chain + " " + fmt.Sprintf(match, args...) + " accept"
}

func (f Filter) iptables(match string, args ...any) string {
	program := "iptables"
	if f.Legacy {
		program = "iptables-legacy"
	}
	return program + " -I " + fmt.Sprintf(match, args...) + " -j ACCEPT"
}

func fix(filters []Filter, commands func(Filter) []string) Fix {
	var out Fix
	for _, f := range filters {
		if !slices.Contains(out.Managers, f.Manager) {
			out.Managers = append(out.Managers, f.Manager)
		}
		out.Commands = append(out.Commands, commands(f)...)
		out.Volatile = out.Volatile || f.Manager != UFW && f.Manager != Firewalld // only these save their rules
	}
	return out
}
