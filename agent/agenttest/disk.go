package agenttest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/consensustest"
)

// openStores opens a machine's disk for one agent.
func openStores(disk *consensustest.Disk, l *life) (*consensus.Stores, error) {
	s, err := disk.Open()
	if err != nil {
		return nil, fmt.Errorf("open the disk: %w", err)
	}
	l.mu.Lock()
	l.stores = s
	l.mu.Unlock()
	return &consensus.Stores{
		Log: s.Log, Stable: stable{s.Stable}, Snapshots: s.Snapshots,
		Closer: closer(s.Close),
	}, nil
}

type closer func() error

// Close closes the stores. Those of a dead agent are closed already.
func (c closer) Close() error {
	_ = c()
	return nil
}

// stable spares the process the panic of raft's where its term cannot be kept
// because the agent is dead already.
type stable struct{ raft.StableStore }

func (s stable) SetUint64(key []byte, n uint64) error {
	err := s.StableStore.SetUint64(key, n)
	if errors.Is(err, consensustest.ErrDead) || errors.Is(err, consensustest.ErrClosed) {
		return nil
	}
	return err
}

// shimPause is how long a shim lets an agent rest that has ended by itself.
const shimPause = time.Second

// joinTimeout is how long an operator lets an agent retry a join before naming another node.
const joinTimeout = 15 * time.Second

// revive restarts the agents that have exited, and those that do not succeed in joining.
func (c *Cluster) revive() {
	for _, m := range c.machines {
		if m.run == nil {
			continue
		}
		m.run.mu.Lock()
		crashed := m.run.crashed && time.Since(m.run.endedAt) > shimPause
		starting := m.run.agent == nil && time.Since(m.run.startedAt) > joinTimeout
		m.run.mu.Unlock()
		if crashed || starting && !m.joined() {
			c.end(m, false)
			c.Start(m)
		}
	}
}

// medium is a disk as the agent watches it. There is room without end until it
// is full, and then none, so it keeps no reserve.
type medium struct {
	disk *consensustest.Disk
	life *life
}

func (m medium) Space() (uint64, bool, error) {
	refused := m.disk.Refuses()
	if errors.Is(refused, syscall.ENOSPC) {
		return 0, false, nil
	}
	return 1 << 40, errors.Is(refused, syscall.EROFS), nil
}

func (m medium) Probe() error {
	m.life.mu.Lock()
	stores := m.life.stores
	m.life.mu.Unlock()
	if stores == nil {
		return nil // the agent is still starting
	}
	return stores.Probe()
}

func (m medium) Touch() error { return m.Probe() }

func (medium) Reserve() (uint64, uint64) { return 0, 0 }
func (medium) MakeReserve() error        { return nil }
func (medium) FreeReserve() error        { return nil }

// unsynced are folders of an agent's data directory whose files nobody waits for to be
// safe.
var unsynced = []string{"records"}

// tearFiles leaves of such files what a loss of power does: some are empty, or end
// early.
func (c *Cluster) tearFiles(m *Machine) error {
	for _, folder := range unsynced {
		err := filepath.WalkDir(filepath.Join(m.dir, folder), func(path string, d os.DirEntry, err error) error {
			if errors.Is(err, os.ErrNotExist) {
				return nil
			}
			if err != nil || d.IsDir() {
				return err
			}
			info, err := d.Info()
			if err != nil {
				return err
			}
			switch c.random.IntN(4) {
			case 0:
				return os.Truncate(path, 0)
			case 1:
				return os.Truncate(path, c.random.Int64N(info.Size()+1))
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("tear the files of %s: %w", m.Name, err)
		}
	}
	return nil
}
