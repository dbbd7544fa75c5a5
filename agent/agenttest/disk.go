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

// openStores opens the Raft stores on a machine's disk for one agent process.
func openStores(disk *consensustest.Disk, proc *process) (*consensus.Stores, error) {
	s, err := disk.Open()
	if err != nil {
		return nil, fmt.Errorf("open disk: %w", err)
	}
	proc.mu.Lock()
	proc.stores = s
	proc.mu.Unlock()
	return &consensus.Stores{
		Log: s.Log, Stable: stable{s.Stable}, Snapshots: s.Snapshots,
		Closer: closer(s.Close),
	}, nil
}

type closer func() error

// Close closes the stores. It ignores errors, because the stores of a killed agent are already
// closed.
func (c closer) Close() error {
	_ = c()
	return nil
}

// stable ignores write errors after the agent has been killed. Raft panics if it cannot persist its
// term, which would crash the test.
type stable struct{ raft.StableStore }

func (s stable) SetUint64(key []byte, n uint64) error {
	err := s.StableStore.SetUint64(key, n)
	if errors.Is(err, consensustest.ErrDead) || errors.Is(err, consensustest.ErrClosed) {
		return nil
	}
	return err
}

// restartDelay is how long the service manager waits before restarting an agent that has exited.
const restartDelay = time.Second

// joinTimeout is how long an operator lets an agent retry a join before restarting it with another
// seed node.
const joinTimeout = 15 * time.Second

// restartFailedAgents restarts agents that have exited or have failed to join within joinTimeout.
func (c *Cluster) restartFailedAgents() {
	for _, m := range c.machines {
		if m.proc == nil {
			continue
		}
		m.proc.mu.Lock()
		crashed := m.proc.crashed && time.Since(m.proc.exitedAt) > restartDelay
		starting := m.proc.agent == nil && time.Since(m.proc.startedAt) > joinTimeout
		m.proc.mu.Unlock()
		if crashed || starting && !m.joined() {
			c.terminate(m, false)
			c.Start(m)
		}
	}
}

// medium implements watch.Medium for a simulated disk. The disk has either unlimited space or none,
// so it keeps no reserve.
type medium struct {
	disk *consensustest.Disk
	proc *process
}

func (m medium) Space() (uint64, bool, error) {
	writeErr := m.disk.WriteError()
	if errors.Is(writeErr, syscall.ENOSPC) {
		return 0, false, nil
	}
	return 1 << 40, errors.Is(writeErr, syscall.EROFS), nil
}

func (m medium) Probe() error {
	m.proc.mu.Lock()
	stores := m.proc.stores
	m.proc.mu.Unlock()
	if stores == nil {
		return nil // the agent is still starting
	}
	return stores.Probe()
}

func (m medium) Touch() error { return m.Probe() }

func (medium) Reserve() (uint64, uint64) { return 0, 0 }
func (medium) CreateReserve() error      { return nil }
func (medium) FreeReserve() error        { return nil }

// unsynced lists the subdirectories of the data directory whose files are not fsynced.
var unsynced = []string{"records"}

// tearFiles simulates a power loss by truncating some of the unsynced files.
func (c *Cluster) tearFiles(m *Machine) error {
	for _, dir := range unsynced {
		err := filepath.WalkDir(filepath.Join(m.dir, dir), func(path string, d os.DirEntry, err error) error {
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
			return fmt.Errorf("truncate the unsynced files of %s: %w", m.Name, err)
		}
	}
	return nil
}
