package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

const (
	// silenceTimeout is how long the mirror process may send nothing.
	silenceTimeout = 3 * process.Heartbeat
	handOffTimeout = time.Second
	proposeTimeout = time.Second
	// leaderPoll is how often a pending call checks whether the leader has changed.
	leaderPoll = 20 * time.Millisecond
)

var errNoProcess = errors.New("the node's mirror process is not running")

// A client is a connection to the mirror process.
type client struct {
	conn       *net.UnixConn
	configured atomic.Bool // it has been sent the Desired state
	writing    sync.Mutex  // serializes writes to conn

	// mu guards the following fields.
	mu sync.Mutex
	// calls has the unanswered requests by ID. Each channel has room for its one answer. calls is
	// nil once the connection has ended.
	calls  map[uint64]chan process.Event
	lastID uint64
}

// send writes a request. After an error, the connection is closed.
func (c *client) send(req process.Request) error {
	c.writing.Lock()
	defer c.writing.Unlock()

	_ = c.conn.SetWriteDeadline(time.Now().Add(silenceTimeout)) // if this fails, so does the write
	err := json.NewEncoder(c.conn).Encode(req)
	if err != nil {
		_ = c.conn.Close()
	}
	return err
}

// ask sends a request and waits for the answer. If that has an error, ask returns both.
func (c *client) ask(ctx context.Context, req process.Request) (process.Event, error) {
	answer := make(chan process.Event, 1)
	id, err := c.register(answer)
	if err != nil {
		return process.Event{}, err
	}

	req.ID = id
	if err := c.send(req); err != nil {
		return process.Event{}, errNoProcess
	}

	select {
	case event, answered := <-answer:
		if !answered {
			return event, errNoProcess
		}
		if event.Error != "" {
			return event, errors.New(event.Error)
		}
		return event, nil
	case <-ctx.Done():
		return process.Event{}, context.Cause(ctx)
	}
}

// register returns the ID for a new request, whose result will be sent to answer.
func (c *client) register(answer chan process.Event) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.calls == nil {
		return 0, errNoProcess
	}
	c.lastID++
	c.calls[c.lastID] = answer
	return c.lastID, nil
}

// answer completes the call that an event answers.
func (c *client) answer(event process.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()

	answer := c.calls[event.ID]
	if answer == nil {
		return
	}
	delete(c.calls, event.ID)
	answer <- event
}

// failCalls fails all pending and future calls.
func (c *client) failCalls() {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, answer := range c.calls {
		close(answer)
	}
	c.calls = nil
}

// call sends a request to the mirror process and waits for the result.
func (s *Supervisor) call(ctx context.Context, req process.Request) error {
	_, err := s.ask(ctx, req)
	return err
}

// ask is like call, but also returns the answer.
func (s *Supervisor) ask(ctx context.Context, req process.Request) (process.Event, error) {
	s.mu.Lock()
	client := s.client
	s.mu.Unlock()

	if client == nil {
		return process.Event{}, errNoProcess
	}
	return client.ask(ctx, req)
}

// dial connects to a socket of the mirror process.
func (s *Supervisor) dial(network, name string) (*net.UnixConn, error) {
	dir, err := os.Open(s.cfg.RunDir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	// The directory's own path may be too long for a socket address.
	addr := &net.UnixAddr{Name: fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name)}
	return net.DialUnix(network, nil, addr)
}

// serve handles the events of the mirror process until the connection ends. It reports whether there
// were any.
func (s *Supervisor) serve(ctx context.Context, conn *net.UnixConn) (heard bool, err error) {
	var proposals sync.WaitGroup
	defer proposals.Wait()

	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	client := &client{conn: conn, calls: map[uint64]chan process.Event{}}
	defer s.disconnect(client)

	var copies map[string]mirrorstate.Status
	decoder := json.NewDecoder(conn)
	for {
		_ = conn.SetReadDeadline(time.Now().Add(silenceTimeout)) // if this fails, so does the read
		var event process.Event
		if err := decoder.Decode(&event); err != nil {
			return heard, err
		}
		heard = true

		switch {
		case event.Copies != nil:
			s.setProcessVersion(event.Version)
			copies = event.Copies
			s.handleStatus(client, copies)
		case event.Update != nil:
			copies = event.Update.Apply(copies)
			s.handleStatus(client, copies)
		case event.Proposal != nil:
			proposals.Go(func() {
				decision := s.propose(ctx, *event.Proposal)
				_ = client.send(process.Request{Decision: decision}) // the process tries again
			})
		case event.ID != 0:
			client.answer(event)
		}
	}
}

// handleStatus records the status of the copies. The first status on a connection also makes its
// client available for requests.
func (s *Supervisor) handleStatus(client *client, copies map[string]mirrorstate.Status) {
	s.mu.Lock()
	first := s.client == nil
	s.client = client
	s.mu.Unlock()

	s.setCopies(copies)
	if first {
		s.wake.Notify()
	}
}

// disconnect forgets a connection that has ended. The status of the copies becomes unknown.
func (s *Supervisor) disconnect(client *client) {
	s.mu.Lock()
	s.client = nil
	s.mu.Unlock()

	s.setCopies(nil)
	client.failCalls()
}

// propose relays a proposal. Flushes are waiting for it, so it must not depend on a volume or a disk.
func (s *Supervisor) propose(ctx context.Context, proposal process.Proposal) *process.Decision {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	leaderName, leader := s.cfg.Leader()
	if leaderName == "" {
		return &process.Decision{ID: proposal.ID, Error: "there is no leader"}
	}

	go s.cancelIfReplaced(ctx, leaderName, cancel)

	res, err := leader.ProposeMirror(ctx, storage.MirrorProposalMessage(proposal.Volume, proposal.Change))
	if err != nil {
		return &process.Decision{ID: proposal.ID, Error: err.Error()}
	}
	return &process.Decision{ID: proposal.ID, Record: storage.MirrorRecordOf(res.GetRecord())}
}

// cancelIfReplaced ends the wait for a leader that has been replaced. It returns when ctx is done.
func (s *Supervisor) cancelIfReplaced(ctx context.Context, leader string, cancel context.CancelFunc) {
	for sleep(ctx, leaderPoll) {
		if current, _ := s.cfg.Leader(); current != leader {
			cancel()
		}
	}
}

// HandOff implements identity.HandOff.
func (s *Supervisor) HandOff(conn net.Conn, received []byte) error {
	socket, ok := conn.(syscall.Conn)
	if !ok || len(received) > process.MaxReceived {
		return errors.New("the connection cannot be passed to the mirror process")
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}

	handOffs, err := s.dial("unixgram", process.HandOffSocket)
	if err != nil {
		return errNoProcess
	}
	defer func() { _ = handOffs.Close() }()

	_ = handOffs.SetWriteDeadline(time.Now().Add(handOffTimeout)) // if this fails, so does the write
	return sendDescriptor(handOffs, raw, received)
}

// sendDescriptor sends one datagram with data and the descriptor of conn.
func sendDescriptor(socket *net.UnixConn, conn syscall.RawConn, data []byte) error {
	rawSocket, err := socket.SyscallConn()
	if err != nil {
		return err
	}

	var writeErr, sendErr error
	controlErr := conn.Control(func(connFD uintptr) {
		rights := unix.UnixRights(int(connFD))
		writeErr = rawSocket.Write(func(socketFD uintptr) (done bool) {
			sendErr = unix.Sendmsg(int(socketFD), data, rights, nil, 0)
			return !errors.Is(sendErr, unix.EAGAIN)
		})
	})
	return errors.Join(controlErr, writeErr, sendErr)
}
