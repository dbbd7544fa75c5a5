package process

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/shim"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

const (
	// unconfiguredTimeout is how long a process without volumes waits for an agent.
	unconfiguredTimeout = time.Minute
	// acceptRetry is the delay after a socket has failed to deliver a connection.
	acceptRetry = 100 * time.Millisecond
)

var (
	errNoAgent    = errors.New("the agent is not connected")
	errNotServing = errors.New("this node does not serve the volume")
)

// A server runs the copies that the agent requests.
type server struct {
	version string // of this program
	dir     string // for sockets, devices and mounts
	images  string // the directory of the copies
	fences  *fences
	limiter mirror.Limiter
	pool    *mirror.Pool
	log     *slog.Logger
	changed notify.Signal // the status must be sent to the agent

	exporter *blockdev.Exporter
	reads    readCount

	// mu guards the following fields. It is acquired before the mutex of fences.
	mu      sync.Mutex
	desired *Desired                // nil until an agent has sent it; replaced, never modified
	copies  map[string]*runningCopy // by volume ID; includes those that are stopping
	arrived chan struct{}           // closed and replaced when desired or copies may have changed
	agent   *agentConn              // the most recent connection; nil before the first
	// proposals has the unanswered proposals by ID. Each channel has room for one decision.
	proposals      map[uint64]chan Decision
	lastProposalID uint64
}

// A runningCopy is a copy whose Run has not returned.
type runningCopy struct {
	copy *mirror.Copy
	stop context.CancelFunc
	// options is never nil. The copy reads it while it holds its own locks, so it needs no mutex.
	options atomic.Pointer[Options]
	// pause belongs to the latest JointCut whose first device is this copy's. It may be nil.
	pause atomic.Pointer[cutPause]
	space spaceLimiter

	// These fields are guarded by the server's mutex.
	stopping      bool
	exportedEpoch uint64 // the last epoch whose device was exported
	operations    operations
}

// An agentConn is a connection from an agent.
type agentConn struct {
	conn    net.Conn
	writing sync.Mutex // serializes writes to conn

	process        shim.Process // zero if it is unknown
	exitHeartbeats int          // see releaseStuckAgent

	acceptsUpdates atomic.Bool                   // see Desired.Updates
	sent           map[string]mirrorstate.Status // nil before the first status; only sendStatus uses it
}

// sendStatus sends the status of all copies, or only its changes. If a is nil, it returns errNoAgent.
func (a *agentConn) sendStatus(copies map[string]mirrorstate.Status, version string) error {
	if a == nil {
		return errNoAgent
	}

	event := Event{Copies: copies, Version: version, CanPause: true}
	if a.sent != nil && a.acceptsUpdates.Load() {
		event = Event{Update: newStatusUpdate(a.sent, copies)}
	}
	a.sent = copies // an error ends the connection
	return a.send(event)
}

// send writes an event. If a is nil, it returns errNoAgent.
func (a *agentConn) send(event Event) error {
	if a == nil {
		return errNoAgent
	}

	a.writing.Lock()
	defer a.writing.Unlock()

	_ = a.conn.SetWriteDeadline(time.Now().Add(Heartbeat)) // if this fails, so does the write
	err := json.NewEncoder(a.conn).Encode(event)
	if err != nil {
		_ = a.conn.Close() // the agent reconnects
	}
	return err
}

func newServer(dir, images string, fences *fences, log *slog.Logger) *server {
	return &server{
		dir:       dir,
		images:    images,
		fences:    fences,
		limiter:   mirror.NewLimiter(),
		pool:      mirror.NewPool(),
		log:       log,
		exporter:  blockdev.NewExporter(log),
		changed:   notify.New(),
		copies:    map[string]*runningCopy{},
		arrived:   make(chan struct{}),
		proposals: map[uint64]chan Decision{},
	}
}

// run sends the status to the agent until no volumes and no reads are left.
func (s *server) run(ctx context.Context, control net.Listener, handOffs *net.UnixConn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer control.Close()
	defer func() { _ = handOffs.Close() }()

	go s.acceptAgents(ctx, control)
	go s.acceptPeers(ctx, handOffs)

	ticker := time.NewTicker(Heartbeat)
	defer ticker.Stop()
	sweeps := time.NewTicker(sweepInterval)
	defer sweeps.Stop()

	start := time.Now()
	for {
		select {
		case <-s.changed.C():
		case <-ticker.C:
			s.releaseStuckAgent()
		case <-sweeps.C:
			s.fences.sweep()
		}

		s.mu.Lock()
		agent := s.agent
		status := s.status()
		awaitingAgent := s.desired == nil && time.Since(start) <= unconfiguredTimeout
		agentReads := s.desired != nil && s.desired.Reading
		s.mu.Unlock()

		// The next agent gets the status when it connects.
		sendErr := agent.sendStatus(status, s.version)
		awaitingRead := agentReads && sendErr == nil
		if len(status) == 0 && !awaitingAgent && !awaitingRead && s.reads.closeIfIdle() {
			return
		}
	}
}

// status returns the status of all copies by volume ID. The map is never nil, because the agent
// recognizes a status event by it. The caller holds s.mu.
func (s *server) status() map[string]mirrorstate.Status {
	status := make(map[string]mirrorstate.Status, len(s.copies))
	for id, running := range s.copies {
		status[id] = running.copy.Status()
	}
	return status
}

func (s *server) acceptAgents(ctx context.Context, control net.Listener) {
	for ctx.Err() == nil {
		conn, err := control.Accept()
		if err != nil {
			time.Sleep(acceptRetry)
			continue
		}

		agent := &agentConn{conn: conn, process: peerProcess(conn)}
		s.mu.Lock()
		s.agent = agent
		s.mu.Unlock()

		s.changed.Notify()
		go s.serveAgent(ctx, agent)
	}
}

// serveAgent handles an agent's requests in order until the connection fails.
func (s *server) serveAgent(ctx context.Context, agent *agentConn) {
	defer agent.conn.Close()

	reads := newReadSet(s, agent)
	defer reads.endAll()
	holds := newHoldSet(s, agent)
	defer holds.endAll()

	decoder := json.NewDecoder(agent.conn)
	for {
		var req Request
		if err := decoder.Decode(&req); err != nil {
			return
		}

		if req.Desired != nil {
			agent.acceptsUpdates.Store(req.Desired.Updates)
		}
		if req.Read != nil {
			reads.handle(req.ID, *req.Read)
			continue
		}
		if req.Hold != nil {
			holds.handle(req.ID, *req.Hold)
			continue
		}
		if req.isSlow() {
			go func() { _ = agent.send(s.handleSlow(req)) }() // the agent asks again
			continue
		}

		answer := Event{ID: req.ID}
		if err := s.handle(ctx, req); err != nil {
			answer.Error = err.Error()
		}

		if req.ID == 0 {
			continue
		}
		if err := agent.send(answer); err != nil {
			return
		}
	}
}

func (s *server) handle(ctx context.Context, req Request) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case req.Desired != nil:
		s.desired = req.Desired
		s.reconcile(ctx)
		return nil
	case req.Device != nil:
		return s.operate(*req.Device)
	case req.Fence != nil:
		return s.fence(*req.Fence)
	case req.Decision != nil:
		s.deliver(*req.Decision)
		return nil
	default:
		return errors.New("the mirror process does not support this request")
	}
}

// reconcile starts, updates and stops copies. If a copy is desired again while it is stopping, it is
// restarted after it has stopped. The caller holds s.mu.
func (s *server) reconcile(ctx context.Context) {
	for id, running := range s.copies {
		record, desired := s.desired.Volumes[id]
		if desired && !running.stopping {
			running.options.Store(new(s.desired.Options[id]))
			running.copy.SetReserved(!s.desired.Options[id].Unreserved)
			running.copy.Update(record)
		} else {
			running.stopping = true
			running.stop()
		}
	}

	for id, record := range s.desired.Volumes {
		if s.copies[id] == nil {
			s.start(ctx, id, record)
		}
	}

	close(s.arrived)
	s.arrived = make(chan struct{})
	s.changed.Notify()
}

// start starts the copy of a volume. The caller holds s.mu.
func (s *server) start(ctx context.Context, id string, record mirrorstate.Record) {
	copyCtx, stop := context.WithCancel(ctx)
	running := &runningCopy{stop: stop}
	running.options.Store(new(s.desired.Options[id]))

	cfg := mirror.Config{
		Volume: id,
		Node:   s.desired.Node,
		Disk:   mirror.Dir(filepath.Join(s.images, id)),
		Pool:   s.pool,
		Policy: func() mirrorstate.RoomPolicy { return running.options.Load().Room },
		Dial:   s.dial,
		Propose: func(ctx context.Context, change mirrorstate.Proposal) (mirrorstate.Record, error) {
			return s.propose(ctx, id, change)
		},
		Lease: func(epoch uint64, until time.Duration) error {
			return s.fences.renew(id, epoch, until)
		},
		Changed:         s.changed.Notify,
		SafeResync:      func() bool { return running.options.Load().SafeResync },
		KeepOverwritten: func() bool { return running.options.Load().KeepOverwritten },
		Now:             shim.SinceBoot,
		Limiter:         s.limiter,
		Logger:          s.log,
	}
	running.copy = mirror.New(cfg, record)
	running.copy.SetReserved(!s.desired.Options[id].Unreserved)
	s.copies[id] = running

	go func() {
		running.copy.Run(copyCtx)

		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.copies, id)
		s.reconcile(ctx)
	}()
}

// device returns a device and its copy, unless the epoch has ended. The caller holds s.mu.
func (s *server) device(ref DeviceRef) (*runningCopy, *mirror.Device, error) {
	running := s.copies[ref.Volume]
	if running == nil {
		return nil, nil, errNotServing
	}

	device := running.copy.Device()
	if device == nil || device.Epoch() != ref.Epoch {
		return nil, nil, errNotServing
	}
	return running, device, nil
}

// fence prepares the start of a Pod's container. The caller holds s.mu.
func (s *server) fence(fence Fence) error {
	for volume, epoch := range fence.Epochs {
		if _, device, err := s.device(DeviceRef{Volume: volume, Epoch: epoch}); err == nil { // add reports an epoch that has ended
			device.SetMounting(false)
		}
	}
	return s.fences.add(fence.Pod, fence.Groups, fence.Epochs)
}

// operate acts on a volume's device. The caller holds s.mu.
func (s *server) operate(op DeviceOp) error {
	running, device, err := s.device(DeviceRef{Volume: op.Volume, Epoch: op.Epoch})
	if err != nil {
		return err
	}

	switch op.Op {
	case OpExport:
		if running.exportedEpoch == op.Epoch {
			return nil
		}
		if err := s.exporter.Export(DevicePath(s.dir, op.Volume, op.Epoch), device); err != nil {
			return err
		}
		running.exportedEpoch = op.Epoch
		device.SetMounting(true)
	case OpFormatted:
		device.SetFormatted()
	case OpIdle:
		device.Idle()
	case OpEnd:
		device.End(errors.New("the agent requested a restart"))
	default:
		return fmt.Errorf("the mirror process does not support the operation %q", op.Op)
	}
	return nil
}

// propose sends a proposal to the leader through the agent.
func (s *server) propose(ctx context.Context, volume string, change mirrorstate.Proposal) (mirrorstate.Record, error) {
	answer := make(chan Decision, 1)
	s.mu.Lock()
	s.lastProposalID++
	id := s.lastProposalID
	s.proposals[id] = answer
	agent := s.agent
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.proposals, id)
	}()

	proposal := &Proposal{ID: id, Volume: volume, Change: change}
	if err := agent.send(Event{Proposal: proposal}); err != nil {
		return mirrorstate.Record{}, err
	}

	select {
	case <-ctx.Done():
		return mirrorstate.Record{}, ctx.Err()
	case decision := <-answer:
		if decision.Error != "" {
			return mirrorstate.Record{}, errors.New(decision.Error)
		}
		return decision.Record, nil
	}
}

// deliver passes a decision to the propose call that waits for it. It never blocks: a late or
// repeated decision is dropped. The caller holds s.mu.
func (s *server) deliver(decision Decision) {
	answer := s.proposals[decision.ID]
	if answer != nil && len(answer) == 0 {
		answer <- decision
	}
}
