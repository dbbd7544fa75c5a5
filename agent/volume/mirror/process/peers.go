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
)

// await returns the configuration once match accepts it, or after assignmentDelay. match is called
// with s.mu held.
func (s *server) await(match func() bool) *Desired {
	timeout := time.After(assignmentDelay)
	for {
		s.mu.Lock()
		desired := s.desired
		arrived := s.arrived
		ok := desired != nil && match()
		s.mu.Unlock()
		if ok {
			return desired
		}
		select {
		case <-arrived:
		case <-timeout:
			return desired
		}
	}
}

func (d *Desired) verify(name string, key crypto.PublicKey, _ string) error {
	if peer, ok := d.Peers[name]; !ok || peer.Key != identity.Fingerprint(key) {
		return errors.New("the node shares no mirrored volume with this node")
	}
	return nil
}

func (s *server) dial(ctx context.Context, node string) (net.Conn, error) {
	desired := s.await(func() bool { return s.desired.Peers[node].Address != "" })
	peer, ok := desired.Peers[node]
	if !ok {
		return nil, fmt.Errorf("node %s is not in the cluster", node)
	}
	conn, err := desired.Identity.Dial(ctx, peer.Address, func(name string, key crypto.PublicKey, proto string) error {
		if name != node {
			return fmt.Errorf("expected node %s", node)
		}
		return desired.verify(name, key, proto)
	})
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// acceptPeers receives the connections that the agent hands off.
func (s *server) acceptPeers(ctx context.Context, socket *net.UnixConn) {
	handshakes := make(chan struct{}, maxHandshakes)
	buf := make([]byte, MaxReceived)
	rights := make([]byte, unix.CmsgSpace(4))
	for ctx.Err() == nil {
		n, rightsLen, _, _, err := socket.ReadMsgUnix(buf, rights)
		if err != nil {
			time.Sleep(100 * time.Millisecond)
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
		received := bytes.Clone(buf[:n])
		go func() {
			if err := s.servePeer(ctx, conn, received, func() { <-handshakes }); err != nil {
				s.log.Debug("connection ended", "addr", conn.RemoteAddr(), "err", err)
			}
		}()
	}
}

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
	f := os.NewFile(uintptr(fds[0]), "peer")
	defer f.Close()
	return net.FileConn(f)
}

func (s *server) servePeer(ctx context.Context, raw net.Conn, received []byte, authenticated func()) error {
	defer raw.Close()
	desired := s.await(func() bool { return true })
	if desired == nil {
		authenticated()
		return errNoAgent
	}
	conn, err := desired.Identity.Accept(ctx, raw, received, func(name string, key crypto.PublicKey, proto string) error {
		return s.await(func() bool { return s.desired.Peers[name].Key != "" }).verify(name, key, proto)
	})
	authenticated()
	if err != nil {
		return err
	}
	hello, err := mirror.ReadHello(conn)
	if err != nil {
		return err
	}
	var c *running
	s.await(func() bool { c = s.copies[hello.Volume]; return c != nil })
	if c == nil {
		return mirror.Refuse(conn, "the node has no copy of the volume")
	}
	return c.Serve(conn, conn.Peer(), hello)
}
