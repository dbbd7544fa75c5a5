package network

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"
	"unsafe"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	// minPollInterval is the time between two polls. While connections are pending, the interval
	// doubles up to maxPollInterval. Polls are not free: the kernel scans the connections of every
	// namespace on the host, and that takes 3ms.
	minPollInterval = 5 * time.Millisecond
	maxPollInterval = 40 * time.Millisecond
	// pollPauseFactor is the minimum ratio of the pause after a poll to the poll's duration. With
	// 100,000 connections a poll is slow, and the host must stay responsive.
	pollPauseFactor = 4
	// responseTimeout is how long WaitIdle waits for the server to respond on a connection. It is
	// counted from the last data received, or from the start of the connection.
	responseTimeout = 2 * time.Second
)

// WaitIdle waits until the TCP servers in a network namespace have caught up: no connection is
// waiting to be accepted, and every client has received a response to everything that it sent. A
// program that is stopped earlier drops the waiting clients, deliberately or not. Go's http.Server,
// for example, drops requests that it has read but not started to handle. A response can take
// arbitrarily long, so WaitIdle assumes that a request is being handled once it was read more than
// responseTimeout ago.
func (p *Namespaces) WaitIdle(ctx context.Context, name string) error {
	socket, err := p.openDiag(name)
	if err != nil {
		return err
	}
	defer socket.Close()
	settled := map[uint64]bool{}
	states := uint32(listening)
	backoff := minPollInterval
	for {
		start := time.Now()
		all, err := tcpSockets(socket, states)
		took := time.Since(start)
		pause := minPollInterval
		switch {
		case err != nil:
			return fmt.Errorf("list sockets of %s: %w", name, err)
		case hasPending(all, settled):
			backoff = min(2*backoff, maxPollInterval)
			states = listening
			pause = backoff
		case states == listening:
			states |= connected
		default:
			return nil
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(max(pause, pollPauseFactor*took)):
		}
	}
}

// openDiag opens a netlink socket that inspects the sockets in a network namespace.
func (p *Namespaces) openDiag(name string) (*nl.NetlinkSocket, error) {
	ns, err := netns.GetFromPath(p.Path(name, Net))
	if err != nil {
		return nil, fmt.Errorf("open network namespace of %s: %w", name, err)
	}
	defer func() { _ = ns.Close() }() // closes the descriptor, not the namespace

	socket, err := nl.GetNetlinkSocketAt(ns, netns.None(), unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	return socket, nil
}

// tcpSocket is the kernel's description of a TCP socket.
type tcpSocket struct {
	state   uint8
	port    uint16 // local port
	id      uint64 // socket cookie; never reused
	queued  uint32 // accept queue length if listening, else unread bytes
	settled bool   // see isSettled

	family uint8
	sockID [48]byte // struct inet_diag_sockid: ports, addresses, interface and cookie
}

// hasPending reports whether WaitIdle must keep waiting for any connection. It adds the IDs of
// settled sockets to settled. A socket stays settled even if a new request arrives, because a busy
// keep-alive connection would otherwise delay WaitIdle forever.
func hasPending(all []tcpSocket, settled map[uint64]bool) bool {
	listenPorts := map[uint16]bool{}
	pending := false
	for _, s := range all {
		if s.state == netlink.TCP_LISTEN {
			listenPorts[s.port] = true
			pending = pending || s.queued > 0
		}
	}
	for _, s := range all {
		if s.state == netlink.TCP_LISTEN || !listenPorts[s.port] || settled[s.id] {
			continue // not an unsettled incoming connection
		}
		unread := s.queued > 0
		if s.state == netlink.TCP_CLOSE_WAIT {
			unread = s.queued > 1 // the FIN counts as a byte, and some programs never read it
		}
		if s.settled && !unread && s.state != netlink.TCP_SYN_RECV {
			settled[s.id] = true
		} else {
			pending = true
		}
	}
	return pending
}

// Sets of socket states. Other states are excluded, because thousands of sockets may just be
// waiting to expire.
const (
	listening = 1 << netlink.TCP_LISTEN
	connected = 1<<netlink.TCP_SYN_RECV | 1<<netlink.TCP_ESTABLISHED | 1<<netlink.TCP_CLOSE_WAIT
)

// From linux/inet_diag.h. This is the older request format; only this format covers both IPv4 and
// IPv6 in one request.
const (
	diagGet     = 18 // TCPDIAG_GETSOCK
	diagRequest = 60 // size of struct inet_diag_req
	diagMessage = 72 // size of struct inet_diag_msg
	diagInfo    = 2  // INET_DIAG_INFO, the attribute with a struct tcp_info
)

// tcpSockets returns the TCP sockets that are in one of the given states.
func tcpSockets(socket *nl.NetlinkSocket, states uint32) ([]tcpSocket, error) {
	payload := make([]byte, diagRequest)
	payload[3] = 1 << (diagInfo - 1)
	binary.NativeEndian.PutUint32(payload[52:], states)
	req := nl.NewNetlinkRequest(diagGet, unix.NLM_F_DUMP)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_SOCK_DIAG: {Socket: socket}}
	req.AddRawData(payload)
	var out []tcpSocket
	err := req.ExecuteIter(unix.NETLINK_SOCK_DIAG, diagGet, func(b []byte) bool {
		if len(b) >= diagMessage {
			out = append(out, tcpSocket{
				state: b[1], port: binary.BigEndian.Uint16(b[4:]), id: binary.NativeEndian.Uint64(b[44:]), queued: binary.NativeEndian.Uint32(b[56:]),
				settled: isSettled(b[diagMessage:]), family: b[0], sockID: [48]byte(b[4:]),
			})
		}
		return true
	})
	return out, err
}

// isSettled reports, from a socket's attributes, whether it has sent data since it last received
// any, or has received none for responseTimeout.
func isSettled(attributes []byte) bool {
	list, err := nl.ParseRouteAttr(attributes)
	if err != nil {
		return false
	}
	for _, a := range list {
		if a.Attr.Type != diagInfo || len(a.Value) < int(unsafe.Offsetof(unix.TCPInfo{}.Delivery_rate)) {
			continue
		}
		field := func(offset uintptr) uint32 { return binary.NativeEndian.Uint32(a.Value[offset:]) }
		sent, received := field(unsafe.Offsetof(unix.TCPInfo{}.Last_data_sent)), field(unsafe.Offsetof(unix.TCPInfo{}.Last_data_recv)) // ms ago
		return field(unsafe.Offsetof(unix.TCPInfo{}.Data_segs_out)) > 0 && sent <= received || time.Duration(received)*time.Millisecond >= responseTimeout
	}
	return false
}
