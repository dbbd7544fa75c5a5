package selftest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/firewall"
)

// A Problem is a failure of the self-test with its likely cause.
type Problem struct {
	Reason   string   // reason of the Node condition
	Text     string   // complete sentences
	Peers    []string // the other nodes involved
	Commands []string // commands that fix the problem on this node
}

// Hint returns the sentence that asks the user to run the commands on the node, or "".
func Hint(node string, commands []string) string {
	if len(commands) == 0 {
		return ""
	}
	// Several fixes may share a command. Keep its last occurrence, because it may be the command
	// that activates the preceding ones.
	var unique []string
	for i, c := range commands {
		if !slices.Contains(commands[i+1:], c) {
			unique = append(unique, c)
		}
	}
	return "Run as root on " + node + ": " + strings.Join(unique, " && ")
}

// A Verdict summarizes the problems of a node.
type Verdict struct {
	Failed  bool
	Reason  string
	Message string
}

func newVerdict(node string, problems []Problem) Verdict {
	if len(problems) == 0 {
		return Verdict{Reason: core.ReasonSelfTestPassed}
	}
	var texts, commands []string
	for _, p := range problems {
		texts = append(texts, p.Text)
		commands = append(commands, p.Commands...)
	}
	message := strings.TrimSpace(strings.Join(texts, " ") + " " + Hint(node, commands))
	return Verdict{Failed: true, Reason: problems[0].Reason, Message: message}
}

// problems returns explanations for the checks that have failed, starting with the most fundamental
// cause, and then the problems in the host's configuration.
func (t *Tester) problems(failed func(*check) bool) []Problem {
	out := t.probeProblems(failed)
	for _, p := range t.inspected {
		// The fix for blocked forwarding covers clients too.
		if p.Reason != core.ReasonClientsBlocked || !t.pod.failing() {
			out = append(out, p)
		}
	}
	return out
}

func (t *Tester) probeProblems(failed func(*check) bool) []Problem {
	if !slices.ContainsFunc(t.allChecks(), failed) {
		return nil
	}
	if t.topology.Err != nil {
		return []Problem{{Reason: core.ReasonProbeSetupFailed, Text: fmt.Sprintf("Cannot set up the Pod network: %v.", t.topology.Err)}}
	}
	if t.setupErr != nil {
		return []Problem{{Reason: core.ReasonProbeSetupFailed, Text: fmt.Sprintf("Cannot connect a network namespace to the Pod network: %v.", t.setupErr)}}
	}
	host := t.firewall
	var out []Problem
	switch {
	case failed(&t.pod):
		out = append(out, blocked(core.ReasonForwardingBlocked, host.AllowForwarding(t.cfg.Ranges.Pods()),
			"Pods cannot reach other Pods", "forwarded packets", "no firewall was found; check for a VPN or routing rule that captures "+t.cfg.Ranges.Pods().String()))
	case failed(&t.service):
		out = append(out, blocked(core.ReasonServiceUnreachable, host.AllowForwarding(t.cfg.Ranges.Pods()),
			"Pods cannot reach Services", "packets to Service addresses", "no firewall was found; check for NAT rules of another program that match "+t.cfg.Ranges.Services().String()))
	}

	resolver := t.topology.Local.Resolver
	if failed(&t.dns) {
		out = append(out, blocked(core.ReasonDNSBlocked, host.AllowDNS(t.cfg.Ranges.Pods(), resolver),
			"Pods cannot resolve names", "their DNS queries to "+resolver.String(), "the agent's DNS server does not answer; check its log for another program on its port"))
	}
	if !failed(&t.pod) { // peers cannot be tested while local forwarding fails
		out = append(out, t.unreachablePeers(failed, host)...)
		out = append(out, t.smallMTU(failed)...)
	}
	return out
}

// blocked returns a Problem that attributes the symptom to the host firewall, or to otherCause if
// the host has no firewall.
func blocked(reason string, fix firewall.Fix, symptom, traffic, otherCause string) Problem {
	if len(fix.Managers) == 0 {
		return Problem{Reason: reason, Text: symptom + ": " + otherCause + "."}
	}
	var names []string
	for _, m := range fix.Managers {
		names = append(names, string(m))
	}
	text := fmt.Sprintf("%s: the host firewall (%s) blocks %s.", symptom, strings.Join(names, ", "), traffic)
	return Problem{Reason: reason, Text: text + persistence(fix), Commands: fix.Commands}
}

// persistence returns the sentence that makes a fix survive a reboot, or "" if it needs none.
func persistence(fix firewall.Fix) string {
	if !fix.Volatile {
		return ""
	}
	return " Also add the rules to those that the host loads at boot."
}

// openTunnel returns the advice and the commands for a blocked tunnel port.
func openTunnel(host firewall.Host, port uint16) (advice string, commands []string) {
	fix := host.AllowUDP(port)
	advice = fmt.Sprintf(" Open UDP port %d in the firewall of each node and in any firewall between them, such as the provider's.", port)
	if len(fix.Commands) > 0 {
		advice += ` To open it only to the nodes, run "skein cluster up" with all hosts instead of the following command.`
	}
	return advice + persistence(fix), fix.Commands
}

// unreachablePeers returns the problems of the unreachable peers, grouped by cause.
func (t *Tester) unreachablePeers(failed func(*check) bool, host firewall.Host) []Problem {
	var out []Problem
	for _, p := range t.peers {
		if !failed(&p.small) {
			continue
		}
		cause, commands := t.whyUnreachable(p, host)
		if i := slices.IndexFunc(out, func(o Problem) bool { return o.Text == cause }); i >= 0 {
			out[i].Peers = append(out[i].Peers, p.Name)
		} else {
			out = append(out, Problem{Reason: core.ReasonPeerUnreachable, Text: cause, Peers: []string{p.Name}, Commands: commands})
		}
	}
	for i := range out {
		out[i].Text = "Pods cannot reach Pods on " + strings.Join(out[i].Peers, ", ") + ": " + out[i].Text
	}
	return out
}

func (t *Tester) whyUnreachable(p *peerState, host firewall.Host) (cause string, commands []string) {
	const filtered = "direct routing fails, probably because the network drops packets with Pod addresses, and "
	switch {
	case p.Path == "":
		return "there is no route. Check that --encrypt-pods is set either on all nodes or on none, and see the agent's log.", nil
	case p.Path == PathWireGuard:
		advice, commands := openTunnel(host, object.WireGuardPort)
		return "WireGuard packets are lost." + advice, commands
	case p.Path == PathVXLAN:
		advice, commands := openTunnel(host, object.TunnelPort)
		return "VXLAN packets are lost." + advice, commands
	case t.cfg.Mode == core.PodNetworkDirect:
		return filtered + "--pod-network direct rules out VXLAN. Restart the agent without that flag, or route " + t.cfg.Ranges.Pods().String() + " between the nodes.", nil
	case p.Mode == core.PodNetworkDirect:
		return filtered + "--pod-network direct on the other side rules out VXLAN. Restart the agent there without that flag.", nil
	case p.tunnelOnly.failing():
		return filtered + "VXLAN works. The nodes switch to VXLAN automatically if the cluster has a leader.", nil
	}

	advice, commands := openTunnel(host, object.TunnelPort)
	return filtered + "VXLAN packets are lost too." + advice, commands
}

// overhead is how many bytes a path adds to a Pod's packet over IPv4.
var overhead = map[string]int{PathVXLAN: 50, PathWireGuard: 60}

// smallMTU returns a single Problem that covers the peers that receive small packets but not
// full-size ones, or nil if there are none.
func (t *Tester) smallMTU(failed func(*check) bool) []Problem {
	var names []string
	var mtus []int
	for _, p := range t.peers {
		if failed(&p.full) && !failed(&p.small) {
			names = append(names, p.Name)
			mtus = append(mtus, p.maxPassed+overhead[p.Path])
		}
	}
	if len(names) == 0 {
		return nil
	}
	mtu := slices.Min(mtus)
	problem := Problem{
		Reason: core.ReasonPathMTUTooSmall, Peers: names,
		Text: fmt.Sprintf("Large packets to Pods on %s are lost: the path MTU is %d, less than the MTU of %s.", strings.Join(names, ", "), mtu, t.topology.Link),
	}
	// Do not suggest an MTU below the size that every IPv4 host must accept.
	if mtu >= 576 {
		problem.Text += " Also set the new MTU in the host's network configuration, or a reboot undoes it."
		problem.Commands = []string{fmt.Sprintf("ip link set dev %s mtu %d", t.topology.Link, mtu)}
	}
	return []Problem{problem}
}
