package gossip

import (
	"encoding/binary"
	"errors"
)

// Datagram kinds, stored in the first encrypted byte.
const (
	kindHeartbeat = 1
	kindPing      = 2
	kindPong      = 3
	kindClaim     = 4
	kindLeave     = 5 // no payload; the sender is shutting down
	kindHint      = 6 // same encoding as in a broadcast
)

// heartbeat shows an observer that the sender is alive.
type heartbeat struct {
	view uint64 // hash of the sender's ring
	// farewell is set if the receiver is no longer one of the sender's observers. The sender will
	// soon stop sending heartbeats to it.
	farewell bool
}

// ping requests a pong. The pong echoes challenge, which prevents replays. target is the hash of
// the expected node's name; a different node at that address does not reply.
type ping struct{ challenge, target uint64 }

type pong struct{ challenge uint64 }

var errPacket = errors.New("truncated datagram")

func appendHeartbeat(b []byte, m heartbeat) []byte {
	b = append(b, kindHeartbeat, 0)
	if m.farewell {
		b[len(b)-1] = 1
	}
	return binary.BigEndian.AppendUint64(b, m.view)
}

func parseHeartbeat(b []byte) (heartbeat, error) {
	if len(b) < 9 {
		return heartbeat{}, errPacket
	}
	return heartbeat{farewell: b[0]&1 != 0, view: binary.BigEndian.Uint64(b[1:])}, nil
}

func appendPing(b []byte, m ping) []byte {
	b = binary.BigEndian.AppendUint64(append(b, kindPing), m.challenge)
	return binary.BigEndian.AppendUint64(b, m.target)
}

func parsePing(b []byte) (ping, error) {
	if len(b) < 16 {
		return ping{}, errPacket
	}
	return ping{challenge: binary.BigEndian.Uint64(b), target: binary.BigEndian.Uint64(b[8:])}, nil
}

func appendPong(b []byte, m pong) []byte {
	return binary.BigEndian.AppendUint64(append(b, kindPong), m.challenge)
}

func parsePong(b []byte) (pong, error) {
	if len(b) < 8 {
		return pong{}, errPacket
	}
	return pong{challenge: binary.BigEndian.Uint64(b)}, nil
}

// claim is an observer's statement that a node's heartbeats have stopped or resumed. Claims are
// broadcast encrypted. The observer also signs them, because any holder of the gossip key could
// otherwise forge one.
type claim struct {
	observer        string
	incarnation     uint64 // the observer's incarnation; with seq, orders its claims
	seq             uint64
	node            string
	nodeIncarnation uint64 // the node's incarnation, as known to the observer
	kind            claimKind
	sig             []byte // covers all other fields
}

// claimKind is what an observer claims about a node.
type claimKind byte

const (
	claimCleared claimKind = iota // heartbeats have resumed
	claimSilent                   // no heartbeat, and no response to probes
	claimGone                     // no heartbeat, but the host responds: only the agent is down
)

const (
	claimVersion = 1
	maxSignature = 256
	signedPrefix = "skein claim\x00"
)

func appendClaim(b []byte, c claim) []byte {
	b = append(b, claimVersion, byte(c.kind))
	b = binary.BigEndian.AppendUint64(b, c.incarnation)
	b = binary.BigEndian.AppendUint64(b, c.seq)
	b = binary.BigEndian.AppendUint64(b, c.nodeIncarnation)
	b = append(append(b, byte(len(c.observer))), c.observer...)
	return append(append(b, byte(len(c.node))), c.node...)
}

// parseClaim returns the claim and the bytes that its signature covers.
func parseClaim(b []byte) (claim, []byte, error) {
	if len(b) < 28 || len(b) > 28+2*maxName+maxSignature || b[0] != claimVersion || b[1] > byte(claimGone) {
		return claim{}, nil, errPacket
	}
	c := claim{
		kind:            claimKind(b[1]),
		incarnation:     binary.BigEndian.Uint64(b[2:]),
		seq:             binary.BigEndian.Uint64(b[10:]),
		nodeIncarnation: binary.BigEndian.Uint64(b[18:]),
	}
	rest := b[26:]
	for _, to := range []*string{&c.observer, &c.node} {
		if len(rest) == 0 || rest[0] == 0 || int(rest[0]) > maxName || len(rest) < 1+int(rest[0]) {
			return claim{}, nil, errPacket
		}
		*to = string(rest[1 : 1+rest[0]])
		rest = rest[1+rest[0]:]
	}
	if len(rest) > maxSignature {
		return claim{}, nil, errPacket
	}
	c.sig = rest
	return c, b[:len(b)-len(rest)], nil
}
