package lab

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// Firewalls is a set of host firewalls that the lab imitates on a node.
//
// The rules are loaded with iptables-restore and nft, as the real firewalls do. The node's rule set
// therefore has the same form as on a real host, and the usual commands can edit it.
type Firewalls struct {
	UFW       bool `json:"ufw,omitempty"`
	Firewalld bool `json:"firewalld,omitempty"`
	Docker    bool `json:"docker,omitempty"`
}

var (
	//go:embed firewalls/ufw.rules
	ufwRules string
	//go:embed firewalls/docker.rules
	dockerRules string
	//go:embed firewalls/firewalld.nft
	firewalldRules string
)

const firewallTimeout = 30 * time.Second

// parseFirewalls parses a comma-separated list of names, or "none".
func parseFirewalls(text string) (Firewalls, error) {
	var f Firewalls
	if text == "none" {
		return f, nil
	}
	for name := range strings.SplitSeq(text, ",") {
		switch name {
		case "ufw":
			f.UFW = true
		case "firewalld":
			f.Firewalld = true
		case "docker":
			f.Docker = true
		default:
			return Firewalls{}, usageError("use ufw, firewalld or docker, a list such as ufw,docker, or none", "unknown firewall %q", name)
		}
	}
	return f, nil
}

// String returns the form that parseFirewalls accepts.
func (f Firewalls) String() string {
	var names []string
	for name, on := range map[string]bool{"ufw": f.UFW, "firewalld": f.Firewalld, "docker": f.Docker} {
		if on {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return "none"
	}
	slices.Sort(names)
	return strings.Join(names, ",")
}

// A ruleLoader is a command that reads a rule set from its standard input.
type ruleLoader struct {
	argv  []string
	pkg   string // Debian package of the command
	rules string
}

// loadersFrom returns the commands that replace old with f. If a table's firewalls do not change,
// the table is not reloaded, so it keeps any rules that the user added.
func (f Firewalls) loadersFrom(old Firewalls) []ruleLoader {
	var loaders []ruleLoader
	if f.UFW != old.UFW || f.Docker != old.Docker {
		rules := "*filter\n:INPUT ACCEPT [0:0]\n:FORWARD ACCEPT [0:0]\n:OUTPUT ACCEPT [0:0]\n"
		if f.Docker { // Docker puts its rules before ufw's.
			rules += dockerRules
		}
		if f.UFW {
			rules += ufwRules
		}
		loaders = append(loaders, ruleLoader{[]string{"iptables-restore"}, "iptables", rules + "COMMIT\n"})
	}
	if f.Firewalld != old.Firewalld {
		rules := "add table inet firewalld\ndelete table inet firewalld\n"
		if f.Firewalld {
			rules += firewalldRules
		}
		loaders = append(loaders, ruleLoader{[]string{"nft", "-f", "-"}, "nftables", rules})
	}
	return loaders
}

// checkPrograms returns an error if a program that f needs is not installed.
func (f Firewalls) checkPrograms() error {
	for _, loader := range f.loadersFrom(Firewalls{}) {
		if _, err := exec.LookPath(loader.argv[0]); err != nil {
			return hintError(`run "apt install `+loader.pkg+`" to install it`, "firewall %s needs the program %s", f, loader.argv[0])
		}
	}
	return nil
}

// loadFirewalls replaces the firewalls in the node's network namespace with f.
func (l *Lab) loadFirewalls(ctx context.Context, n *node, f Firewalls) error {
	ctx, cancel := context.WithTimeout(ctx, firewallTimeout)
	defer cancel()
	for _, loader := range f.loadersFrom(n.Env.Firewalls) {
		var out bytes.Buffer
		cmd := exec.CommandContext(ctx, loader.argv[0], loader.argv[1:]...)
		cmd.Stdin = strings.NewReader(loader.rules)
		cmd.Stdout = &out
		cmd.Stderr = &out
		err := inNamespace(l.namespace(n), cmd.Start)
		if err == nil {
			err = cmd.Wait()
		}
		if err != nil {
			return fmt.Errorf("set firewall of node %s: %s: %w: %s", n.Name, loader.argv[0], err, bytes.TrimSpace(out.Bytes()))
		}
	}
	return nil
}
