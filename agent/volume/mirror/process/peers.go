package process

import (
	"bytes"
	"context"
	"crypto"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const (
	// maxHandshakes limits the connections that have not been authenticated.
	maxHandshakes = 256
	// MaxReceived is the most that the agent may have read from a connection that it hands off.
	MaxReceived = 32 << 10
	// assignmentDelay is how long a connection waits for the agent to name its node and volume.
	assignmentDelay = time.Second
	// descriptorSize is the size of a file descriptor in a control message, in bytes.
	descriptorSize = 4
)

// await returns the configuration once match accepts it. After assignmentDelay, it returns the
// configuration regardless, which is nil if no agent has sent one. match is called with s.mu held,
// and never with nil.
func (s *server) await(match func(*Desired) bool) *Desired {
	timeout := time.After(assignmentDelay)
	for {
		s.mu.Lock()
		desired := s.desired
		arrived := s.arrived
		matches := desired != nil && match(desired)
		s.mu.Unlock()
		if matches {
			return desired
		}

		select {
		case <-arrived:
		case <-timeout:
			return desired
		}
	}
}

// awaitCopy returns the copy of a volume, or nil if there is none after assignmentDelay.
func (s *server) awaitCopy(id string) *runningCopy {
	var running *runningCopy
	s.await(func(*Desired) bool {
		running = s.copies[id]
		return running != nil
	})
	return running
}

// verify checks that a node is a peer and has the key that the agent has named for it.
func (d *Desired) verify(name string, key crypto.PublicKey) error {
	peer, ok := d.Peers[name]
	if !ok || peer.Key != identity.Fingerprint(key) {
		return errors.New("the node shares no mirrored volume with this node")
	}
	return nil
}

// dial implements mirror.Config.Dial. Only copies call it, so there is a configuration.
func (s *server) dial(ctx context.Context, node string) (net.Conn, error) {
	desired := s.await(func(d *Desired) bool { return d.Peers[node].Address != "" })
	peer, ok := desired.Peers[node]
	if !ok {
		return nil, fmt.Errorf("node %s is not in the cluster", node)
	}

	verify := func(name string, key crypto.PublicKey, _ string) error {
		if name != node {
			return fmt.Errorf("expected node %s", node)
		}
		return desired.verify(name, key)
	}
	conn, err := desired.Identity.Dial(ctx, peer.Address, verify)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// acceptPeers receives the connections that the agent hands off.
func (s *server) acceptPeers(ctx context.Context, socket *net.UnixConn) {
	handshakes := make(chan struct{}, maxHandshakes)
	endHandshake := func() { <-handshakes }

	buf := make([]byte, MaxReceived)
	rights := make([]byte, unix.CmsgSpace(descriptorSize))
	for ctx.Err() == nil {
		dataLen, rightsLen, _, _, err := socket.ReadMsgUnix(buf, rights)
		if err != nil {
			time.Sleep(acceptRetry)
			continue
		}

		conn, err := receivedConn(rights[:rightsLen])
		if err != nil {
			s.log.Warn("cannot receive a connection from the agent", "err", err)
			continue
		}

		select {
		case handshakes <- struct{}{}:
		default:
			_ = conn.Close() // the peer tries again
			continue
		}

		received := bytes.Clone(buf[:dataLen])
		go func() {
			if err := s.servePeer(ctx, conn, received, endHandshake); err != nil {
				s.log.Debug("connection ended", "addr", conn.RemoteAddr(), "err", err)
			}
		}()
	}
}

// receivedConn returns the connection whose descriptor is in a control message.
func receivedConn(rights []byte) (net.Conn, error) {
	messages, err := unix.ParseSocketControlMessage(rights)
	if err != nil || len(messages) != 1 {
		return nil, errors.Join(err, errors.New("the message has no descriptor"))
	}

	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return nil, err
	}
	for _, fd := range fds[1:] {
		unix.Close(fd)
	}

	file := os.NewFile(uintptr(fds[0]), "peer")
	defer file.Close() // FileConn duplicates the descriptor
	return net.FileConn(file)
}

// servePeer authenticates a connection from another node, and passes it to the copy that it names.
// It calls endHandshake once, when authentication has succeeded or failed.
func (s *server) servePeer(ctx context.Context, raw net.Conn, received []byte, endHandshake func()) error {
	defer raw.Close()

	desired := s.await(func(*Desired) bool { return true })
	if desired == nil {
		endHandshake()
		return errNoAgent
	}

	verify := func(name string, key crypto.PublicKey, _ string) error {
		current := s.await(func(d *Desired) bool { return d.Peers[name].Key != "" })
		return current.verify(name, key)
	}
	conn, err := desired.Identity.Accept(ctx, raw, received, verify)
	endHandshake()
	if err != nil {
		return err
	}

	hello, err := mirror.ReadHello(conn)
	if err != nil {
		return err
	}

	running := s.awaitCopy(hello.Volume)
	if running == nil {
		return mirror.Refuse(conn, "the node has no copy of the volume")
	}
	return running.copy.Serve(conn, conn.Peer(), hello)
}
