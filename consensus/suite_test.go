package consensus

import (
	"path/filepath"
	"strconv"
	"testing"

	"github.com/skein-dev/skein/consensus/consensustest"
)

// TestRealStores runs the conformance suite on the real stores. It simulates a kill by copying the
// files, because the kernel keeps everything that the process wrote.
func TestRealStores(t *testing.T) {
	consensustest.Suite(t, func(t testing.TB) consensustest.Fixture {
		base := t.TempDir()
		kills := 0
		dir := filepath.Join(base, "0")
		return consensustest.Fixture{
			Open: func(t testing.TB) consensustest.OpenStores {
				s, err := OpenStores(dir, nil)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = s.Close() })
				return consensustest.OpenStores{Log: s.Log, Stable: s.Stable, Snapshots: s.Snapshots, Close: s.Close}
			},
			Kill: func(t testing.TB) {
				kills++
				next := filepath.Join(base, strconv.Itoa(kills))
				copyTree(t, dir, next)
				dir = next
			},
		}
	})
}
