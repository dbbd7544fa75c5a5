package provision

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// firewallCommands returns the commands that add the rules that a node lacks. The rules only allow
// traffic, and an inactive firewall stays inactive, so they cannot block SSH.
func firewallCommands(f *facts, port, tunnel uint16, pods netip.Prefix) []string {
	agent := strconv.Itoa(int(port))
	tunnelUDP := fmt.Sprintf("%d/udp", tunnel)
	var commands []string
	add := func(rule string, command ...string) {
		if !slices.Contains(f.rules, rule) {
			commands = append(commands, command...)
		}
	}
	switch f.firewall {
	case "ufw":
		for _, rule := range []string{
			"allow " + agent, "allow " + tunnelUDP, "allow 80/tcp", "allow 443/tcp",
			"route allow from " + pods.String(), "route allow to " + pods.String(), "allow from " + pods.String() + " to 169.254.53.53 port 53",
			// Ports 80 and 443 of a floating address, after translation. firewalld accepts translated connections.
			"allow to 169.254.53.80 port 7443,7480 proto tcp",
		} {
			add("ufw "+rule, "ufw "+rule)
		}
	case "firewalld":
		const change = "firewall-cmd --permanent "
		for _, p := range []string{agent + "/tcp", agent + "/udp", tunnelUDP, "80/tcp", "443/tcp"} {
			add("port "+p, change+"--add-port="+p)
		}
		add("source "+pods.String(), change+"--zone=trusted --add-source="+pods.String())
		add("saved policy", change+"--new-policy=skein")
		add("policy", change+"--policy=skein --add-ingress-zone=ANY", change+"--policy=skein --add-egress-zone=trusted", change+"--policy=skein --set-target=ACCEPT")
		if len(commands) > 0 {
			commands = append(commands, "firewall-cmd --reload")
		}
	case "docker":
		for _, rule := range dockerRules(pods) {
			add("-A "+rule, "iptables -I "+rule)
		}
	}
	return commands
}

// dockerRules let Pod traffic pass, because Docker sets the FORWARD policy to DROP.
func dockerRules(pods netip.Prefix) []string {
	return []string{"DOCKER-USER -s " + pods.String() + " -j ACCEPT", "DOCKER-USER -d " + pods.String() + " -j ACCEPT"}
}

const dockerUnitName = "skein-docker.service"

// dockerUnit returns a systemd unit that restores dockerRules after a reboot.
func dockerUnit(pods netip.Prefix) string {
	var b strings.Builder
	b.WriteString("[Unit]\nDescription=Allow skein's Pod traffic through Docker's firewall rules\nAfter=docker.service\n\n[Service]\nType=oneshot\n")
	for _, rule := range dockerRules(pods) {
		fmt.Fprintf(&b, "ExecStart=/bin/sh -c 'iptables -w -C %s 2>/dev/null || iptables -w -I %[1]s'\n", rule)
	}
	b.WriteString("\n[Install]\nWantedBy=docker.service\n")
	return b.String()
}
