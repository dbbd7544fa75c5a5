//go:build kernel

package firewall

import (
	"net/netip"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

func TestDetect(t *testing.T) {
	const (
		docker    = "iptables -P FORWARD DROP; iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER;"
		ufw       = "iptables -P INPUT DROP; iptables -P FORWARD DROP; iptables -N ufw-user-input;"
		firewalld = "nft 'add table inet firewalld; add chain inet firewalld filter_FORWARD { type filter hook forward priority 10; }; add rule inet firewalld filter_FORWARD reject';"
	)
	legacy := strings.NewReplacer("iptables", "iptables-legacy").Replace
	type commands struct{ Forward, UDP string }
	tests := map[string]struct {
		setup string
		want  commands
	}{
		"none":           {"nft 'add table ip own; add chain ip own c { type filter hook input priority 0; policy drop; }'; iptables -P FORWARD ACCEPT; iptables-legacy -P INPUT ACCEPT", commands{}},
		"Docker":         {docker, commands{ManageCommand, ""}},
		"legacy Docker":  {legacy(docker), commands{ManageCommand, ""}},
		"ufw and Docker": {ufw + docker, commands{ManageCommand, "ufw allow 4789/udp"}},
		"legacy ufw":     {legacy(ufw), commands{ManageCommand, "ufw allow 4789/udp"}},
		"firewalld and Docker": {firewalld + docker, commands{
			"firewall-cmd --permanent --zone=trusted --add-source=10.64.0.0/12; " + strings.Join(AllowClientsInFirewalld(), "; ") + "; " + ManageCommand, "",
		}},
		"iptables rule": {"iptables -A INPUT -p udp -j REJECT", commands{"", "iptables -I INPUT -p udp --dport 4789 -j ACCEPT"}},
		"nftables": {
			"nft 'add table inet filter; add chain inet filter arriving { type filter hook input priority 0; policy drop; }'",
			commands{"", "nft insert rule inet filter arriving udp dport 4789 accept"},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runtime.LockOSThread() // never unlocked: the thread exits with the test
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "sh", "-ec", tt.setup)
			cmd.Env = append(cmd.Environ(), "XTABLES_LOCKFILE="+t.TempDir()+"/lock")
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			host, err := Detect("own")
			if err != nil {
				t.Fatal(err)
			}
			got := commands{
				strings.Join(host.AllowForwarding(netip.MustParsePrefix("10.64.0.0/12")).Commands, "; "),
				strings.Join(host.AllowUDP(4789).Commands, "; "),
			}
			if got, want := strings.Join(host.AllowTCP(4789).Commands, "; "), strings.ReplaceAll(tt.want.UDP, "udp", "tcp"); got != want {
				t.Errorf("TCP: got %q, want %q", got, want)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("commands (-want +got):\n%s", diff)
			}
		})
	}
}
