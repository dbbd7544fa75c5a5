package peer_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/api/streaming"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestRemovedRequiresQuorum(t *testing.T) {
	w := apitest.New(t)
	j := &peer.JoinHandler{Server: peerServer(w)}
	for name, tt := range map[string]struct {
		node, key, leader string
		want              bool
	}{
		"in the cluster":            {"n1", "f1", "n1", false},
		"removed":                   {"n9", "f9", "n1", true},
		"rejoined with another key": {"n1", "f0", "n1", true},
		"not confirmed by a quorum": {"n9", "f9", "n2", false},
	} {
		w.Consensus.SetLeader(tt.leader)
		if got := j.Removed(t.Context(), tt.node, tt.key); got != tt.want {
			t.Errorf("%s: removed %t, want %t", name, got, tt.want)
		}
	}
}

// FuzzEnroll checks that arbitrary requests are rejected and write nothing.
func FuzzEnroll(f *testing.F) {
	f.Add([]byte("key"), "n2", "192.0.2.2:7373", "skein1-x")
	f.Add([]byte{0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00}, "../n1", "0.0.0.0:0", "")
	f.Fuzz(func(t *testing.T, public []byte, name, addr, token string) {
		w := peer.New(&backend.Server{Cfg: backend.Config{Name: "n1", Consensus: apitest.NewConsensus()}}, nil, nil)
		res, err := w.Enroll(t.Context(), &skeinv1.JoinRequest{PublicKey: public, Name: name, Advertise: addr, Token: token})
		if err == nil || res != nil {
			t.Fatalf("Enroll() of %q succeeded, want an error", name)
		}
		if at := w.Cfg.Consensus.Store().Index(); at != 0 {
			t.Fatalf("log index is %d, want 0", at)
		}
	})
}

// peerServer returns a peer server on w's backend, for calls that bypass HTTP.
func peerServer(w *apitest.World) *peer.Server {
	return peer.New(w.Backend, streaming.New(w.Backend), images.New(w.Backend))
}
