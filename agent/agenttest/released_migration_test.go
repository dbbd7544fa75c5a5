package agenttest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
)

// formatOnDisk returns the content of a machine's format file, or "".
func (m *Machine) formatOnDisk() string {
	text, _ := os.ReadFile(filepath.Join(m.dir, "format"))
	return strings.TrimSpace(string(text))
}

// awaitKeyringChange returns as soon as any machine has applied a change of the Keyring, which is the first
// and the last step of a migration.
func (c *Cluster) awaitKeyringChange(since uint64) (version uint64) {
	key := state.Key{Kind: object.KindKeyring, Name: object.KeyringName}
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Microsecond) {
		for _, m := range c.machines {
			a := m.proc.current()
			if a == nil {
				continue
			}
			if row, ok := a.Consensus().Store().Get(key); ok && row.Version > since {
				return row.Version
			}
		}
	}
	c.fail("the Keyring has not changed")
	return since
}

func TestPowerCutDuringMigration(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, r := range []release{release4, release11} {
		t.Run(string(r), func(t *testing.T) {
			t.Parallel()
			r.withMachines(t, func(c *Cluster, old *state.Store) {
				for _, m := range c.machines {
					m.start(false, nil, "")
				}
				c.awaitKeyringChange(old.Index())
				for _, m := range c.machines {
					c.PowerOff(m)
				}
				if rest, _ := migrate.Plan(c.stores.latest(), 4); len(rest) == 0 {
					c.fail("the migration was complete before the power cut")
				}

				start := time.Now()
				for _, m := range c.machines {
					c.Start(m)
				}
				c.eventually(time.Minute, "all Pods are ready", func() string { return c.whyNotResumed(start) })

				store := c.stores.latest()
				if rest, err := migrate.Plan(store, 4); len(rest) > 0 || err != nil {
					c.fail("the migration is incomplete: %v, %v", rest, err)
				}
				for _, before := range decoded[corev1.PersistentVolume](old, object.KindPersistentVolume) {
					if row, ok := store.Get(object.KeyOf(before)); !ok || row.UID != string(before.UID) {
						c.fail("volume %s is lost", before.Name)
					}
				}
			})
		})
	}
}

func TestOlderPeerIsRefusedBeforeAnythingChanges(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	release15.withMachines(t, func(c *Cluster, old *state.Store) {
		// An agent that only gossips an old format stands in for the old build. Alone, it has no quorum.
		older, upgraded := c.machines[0], c.machines[1]
		older.format = compat.PreviousFormat - 1
		older.start(false, nil, "")
		time.Sleep(10 * time.Second)
		upgraded.start(false, nil, "")

		c.eventually(time.Minute, "the new build refuses to run", func() string {
			if got := upgraded.proc.crashError(); !strings.Contains(got, "node n1 is from a release before "+compat.PreviousRelease) {
				return "got the exit error " + got
			}
			return ""
		})
		if got := upgraded.formatOnDisk(); got != fmt.Sprint(compat.PreviousFormat-1) {
			c.fail("the data directory has format %s", got)
		}
		if started, _ := upgraded.driver.List(t.Context()); len(started) > 0 {
			c.fail("the node has started %d containers", len(started))
		}
		for _, kind := range []string{object.KindKeyring, object.KindPod} {
			if diff := cmp.Diff(old.List(kind, "", ""), readReleased(t, upgraded.dir).Store.List(kind, "", "")); diff != "" {
				c.fail("rows of kind %s (-released +now):\n%s", kind, diff)
			}
		}
	})
}
