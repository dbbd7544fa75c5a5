//go:build kernel

package firewall

import (
	"net/netip"
	"os/exec"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRejectedByFirewalld(t *testing.T) {
	const table = `table inet firewalld {
		chain trusted { accept; }
		chain public { log; }
		chain zones { ip saddr 10.64.0.0/12 goto trusted; goto public; }
		chain filter_FORWARD {
			type filter hook forward priority 10
			ct state { established, related } accept
			ct status dnat accept
			iifname "lo" accept
			ct state invalid drop
			ip6 daddr { ::/96, 2002::/24 } reject
			jump zones
			reject
		}
	}
	`
	packets := []Packet{{In: "eth0", Out: "sk-p1", From: netip.MustParseAddr("198.51.100.1"), To: netip.MustParseAddr("10.64.1.255")}}
	for name, tt := range map[string]struct {
		rules string
		want  bool
	}{
		"no firewalld":             {"add table inet other", false},
		"only the trusted source":  {table, true},
		"policy to the Pods":       {table + "insert rule inet firewalld public ip daddr 10.64.0.0/12 jump trusted", false},
		"policy with a short load": {table + "insert rule inet firewalld public ip daddr 10.64.0.0/16 jump trusted", false},
		"policy to another range":  {table + "insert rule inet firewalld public ip daddr 10.80.0.0/12 jump trusted", true},
		"trusted uplink":           {table + `insert rule inet firewalld zones iifname { "eth0", "eth1" } goto trusted`, false},
		"trusted wildcard":         {table + `insert rule inet firewalld zones oifname "sk-*" goto trusted`, false},
		"another trusted link":     {table + `insert rule inet firewalld zones iifname "eth" goto trusted`, true},
		"some ports are allowed":   {table + "insert rule inet firewalld public tcp dport 8080 accept", false},
		"some ports are blocked":   {table + "insert rule inet firewalld zones accept; insert rule inet firewalld zones tcp dport 25 drop", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runtime.LockOSThread() // never unlocked: the thread exits with the test
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				t.Fatal(err)
			}
			if out, err := exec.CommandContext(t.Context(), "nft", tt.rules).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			if got, err := RejectedByFirewalld(packets); err != nil || got != tt.want {
				t.Errorf("RejectedByFirewalld() = %t, %v; want %t", got, err, tt.want)
			}
		})
	}
}
