package gossip

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A hint reaches all members, including those that join later, and a newer hint replaces it.
func TestHintsReachAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 8)
		defer c.stopAll()
		c.settle()
		allHave := func(want string) func() bool {
			return func() bool {
				for _, n := range c.nodes {
					if string(n.Hint(Pieces, "n3")) != want {
						return false
					}
				}
				return true
			}
		}
		if err := c.nodes[2].SetHint(Pieces, []byte("one layer")); err != nil {
			t.Fatal(err)
		}
		c.eventually(5*time.Second, allHave("one layer"), "all nodes have the hint")
		if err := c.nodes[2].SetHint(Pieces, []byte("two layers")); err != nil {
			t.Fatal(err)
		}
		c.eventually(5*time.Second, allHave("two layers"), "all nodes have the newer hint")
		c.known.Store("n9", true)
		c.nodes = append(c.nodes, c.start("n9", nodeIP(8), 1))
		c.eventually(4*time.Second, allHave("two layers"), "a new node has the hint")
		c.nodes[6].stop()
		c.nodes[6] = c.start("n7", nodeIP(6), 2)
		c.eventually(4*time.Second, allHave("two layers"), "a restarted node has the hint")
		if err := c.nodes[2].SetHint(Pieces, bytes.Repeat([]byte{1}, MaxHint+1)); err == nil {
			t.Error("an oversized hint was accepted")
		}
	})
}

// A restarted node's hints are accepted although its sequence restarts, and delayed hints from its
// previous incarnation are ignored.
func TestHintFromEarlierIncarnationIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		defer c.stopAll()
		c.settle()
		g := c.nodes[0].Gossip
		deliver := func(incarnation, seq uint64, data string) bool {
			_, accepted := g.handleHint(appendHint(nil, hint{topic: Pieces, name: "n2", incarnation: incarnation, seq: seq, data: []byte(data)}))
			return accepted
		}
		steps := []struct {
			incarnation, seq uint64
			data, want       string
		}{
			{5, 9, "old", "old"}, {5, 8, "late", "old"}, {6, 1, "new", "new"}, {5, 99, "ghost", "new"}, {6, 1, "twice", "new"}, {6, 2, "", ""},
		}
		for _, s := range steps {
			accepted := deliver(s.incarnation, s.seq, s.data)
			if got := string(g.Hint(Pieces, "n2")); got != s.want || accepted != (s.data == s.want) {
				t.Errorf("after %q from incarnation %d: got hint %q, accepted %v, want %q", s.data, s.incarnation, got, accepted, s.want)
			}
		}
		for _, name := range []string{"n1", "stranger"} { // this node's own name, and an unknown node
			if _, accepted := g.handleHint(appendHint(nil, hint{topic: Pieces, name: name, incarnation: 9, seq: 9, data: []byte("x")})); accepted {
				t.Errorf("accepted a hint from %s", name)
			}
		}
	})
}

// The largest hint with the longest name fits in one datagram.
func TestLargestHintFitsInDatagram(t *testing.T) {
	name := strings.Repeat("n", maxName)
	s := mustSealer(t, name, testKey)
	h := hint{topic: Pieces, name: name, data: make([]byte, MaxHint)}
	if n := len(s.encrypt(nil, appendHint([]byte{kindHint}, h))); n > maxDatagram {
		t.Errorf("got %d bytes, want at most %d", n, maxDatagram)
	}
}
