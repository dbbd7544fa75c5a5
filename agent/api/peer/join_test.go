package peer_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/internal/protocol/compat"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// thisFormat is the format that a node of this build reports when it joins.
var thisFormat = fmt.Sprint(compat.Format)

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
		res, err := w.Enroll(t.Context(), &skeinv1.JoinRequest{PublicKey: public, Name: name, Advertise: addr, Token: token, FormatVersion: thisFormat})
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

func TestJoinDependsOnTheFormatAndTheRanges(t *testing.T) {
	w := apitest.New(t)
	token, err := w.Server.Issue(t.Context(), &skeinv1.CreateTokenRequest{})
	if err != nil {
		t.Fatal(err)
	}
	join := func(name, format string) error {
		public, _, _ := ed25519.GenerateKey(nil)
		der, _ := x509.MarshalPKIXPublicKey(public)
		_, err := peerServer(w).Enroll(t.Context(), &skeinv1.JoinRequest{
			Token: token.GetToken(), Name: name, PublicKey: der, Advertise: "192.0.2.2:7373", FormatVersion: format,
		})
		if _, enrolled := w.Backend.Node(name); enrolled != (err == nil) {
			t.Errorf("%s: enrolled = %t after the error %v", name, enrolled, err)
		}
		return err
	}
	for _, format := range []string{"", fmt.Sprint(compat.PreviousFormat - 1)} {
		if err := join("too-old", format); !backend.HasCode(err, connect.CodeInvalidArgument) {
			t.Errorf("a node with the format %q joins: got %v, want a permanent refusal", format, err)
		}
	}
	if err := join("n2", fmt.Sprint(compat.PreviousFormat)); err != nil {
		t.Errorf("a node of the previous release cannot join: %v", err)
	}

	w.UseRanges("172.24.16.0/20", "172.28.0.0/16")
	for i := 3; i <= 15; i++ {
		if err := join(fmt.Sprint("n", i), thisFormat); err != nil {
			t.Fatal(err)
		}
	}
	if err := join("n16", thisFormat); err == nil || !strings.Contains(err.Error(), "no addresses left") {
		t.Errorf("a node joins a full Pod range: got %v, want no addresses left", err)
	}
}
