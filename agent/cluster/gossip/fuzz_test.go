package gossip

import (
	"encoding/binary"
	"testing"
	"time"
)

// FuzzBeats feeds the detector arbitrary heartbeats from any sender at any rate, as a holder of the
// gossip key could. A restarted peer's heartbeat must still be accepted, and only nodes on the ring
// may be watched.
func FuzzBeats(f *testing.F) {
	f.Add([]byte{0, 1, 10, 9, 2, 200, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1})
	f.Add([]byte{2, 3, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 0, 0, 0, 7, 7})
	f.Fuzz(func(t *testing.T, data []byte) {
		d := newDetector("n1")
		now := time.Unix(100, 0)
		d.step(now, event{kind: evView, ring: NewRing(names(4), nil)}, nil)
		all := []string{"n2", "n3", "n4", "stranger", ""}
		var actions int
		for len(data) >= 9 {
			wait := time.Duration(data[1]) * time.Millisecond
			for range data[0] % 4 {
				now = now.Add(wait)
				actions += len(d.step(now, event{kind: evTick}, nil))
			}
			m, err := parseHeartbeat(data[2 : 2+min(9, len(data)-2)])
			if err == nil {
				d.step(now, event{
					kind: evHeartbeat, name: all[int(data[0]>>2)%len(all)], incarnation: uint64(data[1]), seq: binary.BigEndian.Uint64(data[1:9]),
					farewell: m.farewell, view: m.view,
				}, nil)
			}
			data = data[9:]
			if len(d.peers) > 3 {
				t.Fatalf("watching %d peers on a ring of four, want at most 3", len(d.peers))
			}
			if at := d.deadline(); !at.IsZero() && at.Before(now.Add(-time.Second)) {
				t.Fatalf("deadline is %v in the past", now.Sub(at))
			}
		}
		// A restarted peer is accepted, whatever was forged in its name.
		p := d.peer("n2")
		if p == nil || p.incarnation == ^uint64(0) {
			return
		}
		now = now.Add(time.Millisecond)
		d.step(now, event{kind: evHeartbeat, name: "n2", incarnation: p.incarnation + 1, seq: 1}, nil)
		p = d.peer("n2")
		if p.suspect {
			t.Fatal("a peer that sends heartbeats is suspect")
		}
	})
}
