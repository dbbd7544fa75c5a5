//go:build kernel

package firewall

import (
	"os/exec"
	"runtime"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"golang.org/x/sys/unix"
)

func TestClosedByFirewalld(t *testing.T) {
	for name, tt := range map[string]struct {
		zone, rule string
		want       []uint16
	}{
		"only ssh":     {"public", "tcp dport 22 accept", []uint16{80, 443}},
		"http":         {"public", "tcp dport 80 ct state new,untracked accept", []uint16{443}},
		"range":        {"public", "tcp dport 400-500 accept", []uint16{80}},
		"set":          {"public", "tcp dport { 80, 443 } accept", nil},
		"trusted zone": {"trusted", "tcp dport 22 accept", nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runtime.LockOSThread() // never unlocked: the thread exits with the test
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				t.Fatal(err)
			}
			chain := "inet firewalld filter_IN_" + tt.zone + "_allow"
			script := "add table inet firewalld; add chain " + chain + "; add rule " + chain + " " + tt.rule
			if out, err := exec.CommandContext(t.Context(), "nft", script).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			got, err := ClosedByFirewalld(80, 443)
			if err != nil || !cmp.Equal(got, tt.want, cmpopts.EquateEmpty()) {
				t.Errorf("ClosedByFirewalld(80, 443) = %v, %v; want %v", got, err, tt.want)
			}
		})
	}
}
