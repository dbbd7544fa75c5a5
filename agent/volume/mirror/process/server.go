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
	"time"

	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/shim"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// unconfiguredTimeout is how long a process without volumes waits for an agent.
const unconfiguredTimeout = time.Minute

var (
	errNoAgent    = errors.New("the agent is not connected")
	errNotServing = errors.New("this node does not serve the volume")
)

// A server runs the copies that the agent requests.
type server struct {
	dir, images string
	fences      *fences
	limiter     mirror.Limiter
	log         *slog.Logger
	changed     notify.Signal

	mu        sync.Mutex
	desired   *Desired
	copies    map[string]*running // by volume ID; includes those that are stopping
	arrived   chan struct{}       // closed and replaced when desired changes
	agent     *agentConn          // the most recent connection
	proposals map[uint64]chan Decision
	lastID    uint64
}

// A running copy.
type running struct {
	*mirror.Copy
	stop     context.CancelFunc
	stopping bool
	exported uint64 // epoch
}

type agentConn struct {
	mu   sync.Mutex
	conn net.Conn
}

func (a *agentConn) send(e Event) error {
	if a == nil {
		return errNoAgent
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	_ = a.conn.SetWriteDeadline(time.Now().Add(Heartbeat)) // if this fails, so does the write
	err := json.NewEncoder(a.conn).Encode(e)
	if err != nil {
		_ = a.conn.Close() // the agent reconnects
	}
	return err
}

func newServer(dir, images string, f *fences, log *slog.Logger) *server {
	return &server{
		dir: dir, images: images, fences: f, limiter: mirror.NewLimiter(), log: log, changed: notify.New(),
		copies: map[string]*running{}, arrived: make(chan struct{}), proposals: map[uint64]chan Decision{},
	}
}

// run sends the status to the agent until no volumes are left.
func (s *server) run(ctx context.Context, control net.Listener, handOffs *net.UnixConn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer control.Close()
	defer func() { _ = handOffs.Close() }()
	go s.acceptAgents(ctx, control)
	go s.acceptPeers(ctx, handOffs)
	ticker := time.NewTicker(Heartbeat)
	defer ticker.Stop()
	for start := time.Now(); ; {
		select {
		case <-s.changed.C():
		case <-ticker.C:
			s.fences.sweep()
		}
		s.mu.Lock()
		agent := s.agent
		status := map[string]mirrorstate.Status{}
		for id, c := range s.copies {
			status[id] = c.Status()
		}
		done := len(s.copies) == 0 && (s.desired != nil || time.Since(start) > unconfiguredTimeout)
		s.mu.Unlock()
		_ = agent.send(Event{Copies: status}) // the next agent gets the status when it connects
		if done {
			return
		}
	}
}

func (s *server) acceptAgents(ctx context.Context, control net.Listener) {
	for ctx.Err() == nil {
		conn, err := control.Accept()
		if err != nil {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		agent := &agentConn{conn: conn}
		s.mu.Lock()
		s.agent = agent
		s.mu.Unlock()
		s.changed.Notify()
		go s.serveAgent(ctx, agent)
	}
}

func (s *server) serveAgent(ctx context.Context, agent *agentConn) {
	defer agent.conn.Close()
	for decoder := json.NewDecoder(agent.conn); ; {
		var req Request
		if decoder.Decode(&req) != nil {
			return
		}
		answer := Event{ID: req.ID}
		if err := s.handle(ctx, req); err != nil {
			answer.Error = err.Error()
		}
		if req.ID != 0 && agent.send(answer) != nil {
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
	case req.Device != nil:
		return s.operate(*req.Device)
	case req.Fence != nil:
		return s.fences.add(req.Fence.Pod, req.Fence.Groups, req.Fence.Epochs)
	case req.Decision != nil:
		if waiting := s.proposals[req.Decision.ID]; waiting != nil && len(waiting) == 0 {
			waiting <- *req.Decision
		}
	default:
		return errors.New("the mirror process does not support this request")
	}
	return nil
}

// reconcile starts, updates and stops copies. The caller holds s.mu.
func (s *server) reconcile(ctx context.Context) {
	for id, c := range s.copies {
		if record, ok := s.desired.Volumes[id]; ok && !c.stopping {
			c.Update(record)
		} else {
			c.stopping = true
			c.stop()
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

func (s *server) start(ctx context.Context, id string, record mirrorstate.Record) {
	copyCtx, stop := context.WithCancel(ctx)
	c := &running{stop: stop, Copy: mirror.New(mirror.Config{
		Volume: id, Node: s.desired.Node, Disk: mirror.Dir(filepath.Join(s.images, id)), Dial: s.dial,
		Propose: func(ctx context.Context, p mirrorstate.Proposal) (mirrorstate.Record, error) {
			return s.propose(ctx, id, p)
		},
		Lease:   func(epoch uint64, until time.Duration) error { return s.fences.renew(id, epoch, until) },
		Changed: s.changed.Notify, Now: shim.SinceBoot, Limiter: s.limiter, Logger: s.log,
	}, record)}
	s.copies[id] = c
	go func() {
		c.Run(copyCtx)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.copies, id)
		s.reconcile(ctx)
	}()
}

func (s *server) device(id string) *mirror.Device {
	if c := s.copies[id]; c != nil {
		return c.Device()
	}
	return nil
}

func (s *server) operate(op DeviceOp) error {
	d := s.device(op.Volume)
	if d == nil || d.Epoch() != op.Epoch {
		return errNotServing
	}

	c := s.copies[op.Volume]
	switch op.Op {
	case OpExport:
		if c.exported != op.Epoch {
			if err := blockdev.Export(DevicePath(s.dir, op.Volume, op.Epoch), d, s.log); err != nil {
				return err
			}
			c.exported = op.Epoch
		}
	case OpFormatted:
		d.SetFormatted()
	case OpIdle:
		d.Idle()
	case OpEnd:
		d.End(errors.New("the agent requested a restart"))
	default:
		return fmt.Errorf("the mirror process does not support the operation %q", op.Op)
	}
	return nil
}

// propose sends a proposal to the leader through the agent.
func (s *server) propose(ctx context.Context, volume string, change mirrorstate.Proposal) (mirrorstate.Record, error) {
	answer := make(chan Decision, 1)
	s.mu.Lock()
	s.lastID++
	id := s.lastID
	agent := s.agent
	s.proposals[id] = answer
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.proposals, id)
	}()
	if err := agent.send(Event{Proposal: &Proposal{ID: id, Volume: volume, Change: change}}); err != nil {
		return mirrorstate.Record{}, err
	}
	select {
	case <-ctx.Done():
		return mirrorstate.Record{}, ctx.Err()
	case d := <-answer:
		if d.Error != "" {
			return mirrorstate.Record{}, errors.New(d.Error)
		}
		return d.Record, nil
	}
}
