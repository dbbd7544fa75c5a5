package consensus

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/consensustest"
	"github.com/skein-dev/skein/consensus/state"
)

// simHost is a simulated host. It outlives the processes that run on it.
type simHost struct {
	sim  *simulation
	name string
	disk *consensustest.Disk

	mu   sync.Mutex
	proc *simProcess // nil if no process is running
	past []*simProcess
}

// simProcess is one run of a node.
type simProcess struct {
	*Node
	owner *simHost
	host  *consensustest.Host
	stop  context.CancelFunc
	done  chan struct{}
	dead  atomic.Bool
}

func (s *simulation) pick() *simHost { return s.nodes[s.random.IntN(len(s.nodes))] }

func (m *simHost) path(what string) string { return filepath.Join(m.sim.dir, what) }

// start starts a process from the contents of the host's disk.
func (m *simHost) start(first bool) {
	if m.alive() != nil {
		return
	}
	stores, err := m.disk.Open() // blocks in virtual time, so no lock may be held
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EROFS) {
		m.disk.Kill()
		m.sim.logf("%s cannot start: %v", m.name, err)
		return
	}
	if err != nil {
		m.sim.fail("%s failed to open its stores: %v", m.name, err)
		return
	}
	proc := &simProcess{owner: m, host: m.sim.net.Boot(m.name), done: make(chan struct{})}
	cfg := Config{
		Name: m.name, Log: stores.Log, Stable: &crashingStore{stores.Stable, proc}, Snapshots: countingSnapshots{stores.Snapshots, stores.Log, m.sim},
		Transport:        NewTransport(TransportConfig{Name: m.name, Listener: proc.host, Dial: proc.host.Dial}),
		Store:            state.New(state.Checked(func(problem string) { m.sim.fail("%s: %s", m.name, problem) })),
		Bootstrap:        first,
		SnapshotInterval: 700 * time.Millisecond, SnapshotThreshold: 40, TrailingLogs: 10,
	}
	if proc.Node, err = Open(cfg); err != nil {
		m.sim.fail("%s failed to start: %v", m.name, err)
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	proc.stop = stop
	m.mu.Lock()
	m.proc = proc
	m.past = append(m.past, proc)
	m.mu.Unlock()
	go func() {
		defer close(proc.done)
		defer func() { // raft panics on read errors
			if p := recover(); p != nil {
				if !proc.dead.Load() {
					m.sim.fail("%s panicked: %v", m.name, p)
				}
				_ = proc.gate.Close()
			}
		}()
		if err := proc.Run(ctx); err != nil && !proc.dead.Load() {
			m.sim.fail("%s exited: %v", m.name, err)
		}
	}()
	if !first {
		m.sim.counts.restarts.Add(1)
	}
}

// kill terminates the process, simulating a power loss if power is set and SIGKILL otherwise.
func (m *simHost) kill(power bool) {
	m.mu.Lock()
	proc := m.proc
	m.proc = nil
	m.mu.Unlock()
	if proc == nil {
		return
	}
	proc.dead.Store(true)
	if power {
		m.sim.counts.powerLosses.Add(1)
		proc.host.PowerOff()
		m.disk.PowerLoss()
	} else {
		m.disk.Kill()
		proc.host.Kill()
	}
	m.disk.Heal()
	proc.stop()
}

func (m *simHost) alive() *simProcess {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.proc
}

// crashingStore is a stable store that kills its process where raft would panic: when it cannot
// persist a term or a vote.
type crashingStore struct {
	raft.StableStore
	proc *simProcess
}

func (c *crashingStore) Set(key, value []byte) error { return c.check(c.StableStore.Set(key, value)) }

func (c *crashingStore) SetUint64(key []byte, n uint64) error {
	return c.check(c.StableStore.SetUint64(key, n))
}

func (c *crashingStore) check(err error) error {
	if err != nil && c.proc.dead.CompareAndSwap(false, true) {
		m := c.proc.owner
		m.sim.logf("%s crashed: %v", m.name, err)
		m.mu.Lock()
		if m.proc == c.proc {
			m.proc = nil
		}
		m.mu.Unlock()
		m.disk.Kill()
		c.proc.host.Kill()
		c.proc.stop()
	}
	return nil
}

// countingSnapshots counts the snapshots that a leader installs. It recognizes them by an index
// beyond the end of this node's log.
type countingSnapshots struct {
	raft.SnapshotStore
	log raft.LogStore
	sim *simulation
}

func (c countingSnapshots) Create(version raft.SnapshotVersion, index, term uint64, config raft.Configuration, configIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	if last, err := c.log.LastIndex(); err == nil && last < index {
		c.sim.counts.installs.Add(1)
	}
	return c.SnapshotStore.Create(version, index, term, config, configIndex, trans)
}
