package agenttest

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
)

// formatOnDisk returns the content of a machine's format file, or "".
func (m *Machine) formatOnDisk() string {
	text, _ := os.ReadFile(filepath.Join(m.dir, "format"))
	return strings.TrimSpace(string(text))
}

// A hangingLog stops for a while after it has stored a number of transactions, before they can be applied.
type hangingLog struct {
	raft.LogStore
	remaining int
	hangs     chan<- struct{}
}

func (l *hangingLog) StoreLogs(logs []*raft.Log) error {
	err := l.LogStore.StoreLogs(logs)
	for _, entry := range logs {
		if entry.Type != raft.LogCommand {
			continue
		}
		l.remaining--
		if l.remaining == 0 {
			l.hangs <- struct{}{}
			time.Sleep(time.Second)
		}
	}
	return err
}

// cutPowerAtEntry starts all machines, and cuts their power when one has written a number of transactions.
func (c *Cluster) cutPowerAtEntry(number int) {
	hangs := make(chan struct{}, len(c.machines))
	for _, m := range c.machines {
		m.configure = func(cfg *agent.Config, _ *process) {
			cfg.Host.Stores = func(dir string, evidence consensus.Evidence, log *slog.Logger) (*consensus.Stores, error) {
				stores, err := consensus.OpenStoresWith(dir, evidence, log)
				if err == nil {
					stores.Log = &hangingLog{LogStore: stores.Log, remaining: number, hangs: hangs}
				}
				return stores, err
			}
		}
		m.start(false, nil, "")
	}

	select {
	case <-hangs:
	case <-time.After(time.Minute):
		c.fail("no machine has written %d transactions", number)
	}
	for _, m := range c.machines {
		c.PowerOff(m)
		m.configure = nil
	}
}

// isMigrated reports whether a store has a recent format, and no old form of an object.
func isMigrated(store *state.Store) bool {
	const firstFormat = 4
	rest, err := migrate.Plan(store, firstFormat)
	ring := decoded[object.Keyring](store, object.KindKeyring)[0]
	format, _ := strconv.Atoi(ring.Annotations[bootstrap.FormatAnnotation]) // 0 in the first release

	return err == nil && len(rest) == 0 && format >= compat.PreviousFormat && ring.Annotations["skein.dev/migrating-from"] == ""
}

// The migration of these releases has three transactions: it raises the format, converts, and ends.
func TestPowerCutDuringMigration(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, r := range []release{release4, release11} {
		for entry := 1; entry <= 3; entry++ {
			t.Run(fmt.Sprint(r, "/", entry), func(t *testing.T) {
				t.Parallel()
				r.withMachines(t, func(c *Cluster, old *state.Store) { c.migrateWithPowerCut(old, entry) })
			})
		}
	}
}

func (c *Cluster) migrateWithPowerCut(old *state.Store, entry int) {
	c.cutPowerAtEntry(entry)
	if isMigrated(c.stores.latest()) {
		c.fail("the migration was complete before the power cut")
	}
	time.Sleep(time.Minute)

	start := time.Now()
	for _, m := range c.machines {
		c.Start(m)
	}
	c.eventually(time.Minute, "all Pods are ready", func() string { return c.whyNotResumed(start) })

	store := c.stores.latest()
	if !isMigrated(store) {
		c.fail("the migration is incomplete")
	}
	for _, before := range old.List(object.KindPersistentVolume, "", "") {
		if row, ok := store.Get(before.Key); !ok || row.UID != before.UID {
			c.fail("volume %s is lost", before.Key.Name)
		}
	}
}

// neverLead keeps an agent from winning an election. It still votes for others.
func neverLead(cfg *agent.Config, _ *process) {
	open := cfg.Host.Stores
	name := cfg.Name
	cfg.Host.Stores = func(dir string, evidence consensus.Evidence, log *slog.Logger) (*consensus.Stores, error) {
		stores, err := open(dir, evidence, log)
		if err == nil {
			stores.Stable = noOwnVote{StableStore: stores.Stable, name: name}
		}
		return stores, err
	}
}

// noOwnVote refuses to record a node's vote for itself, so Raft abandons each of its campaigns.
type noOwnVote struct {
	raft.StableStore
	name string
}

func (s noOwnVote) Set(key, value []byte) error {
	if string(value) == s.name {
		return errors.New("this node must not lead")
	}
	return s.StableStore.Set(key, value)
}

func TestOlderPeerIsRefusedBeforeAnythingChanges(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	release15.withMachines(t, func(c *Cluster, old *state.Store) {
		// An agent that only gossips an old format stands in for the old build. Alone, it has no quorum.
		older, upgraded := c.machines[0], c.machines[1]
		older.format = compat.PreviousFormat - 1
		older.configure = neverLead // as the leader, it would run migrations that the old build lacks
		older.start(false, nil, "")
		time.Sleep(10 * time.Second)
		upgraded.start(false, nil, "")

		refused := c.eventually(time.Minute, "the new build refuses to run", func() string {
			if got := upgraded.proc.crashError(); !strings.Contains(got, "node n1 is from a release before "+compat.PreviousRelease) {
				return "got the exit error " + got
			}
			return ""
		})
		if !refused { // its agent still locks the log
			t.Log(c.trace.String())
			return
		}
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
