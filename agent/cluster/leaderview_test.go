package cluster

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A voter that is removed from Raft while offline never receives the entry that removed it. It must
// trust the other voters, or it would wait for a leader forever and never report its Pods.
func TestLeaderViewDetectsRemoval(t *testing.T) {
	c := newLeaderView()
	addr := netip.MustParseAddrPort("10.0.0.1:7373")
	for _, tt := range []struct {
		leader string
		voters map[string]netip.AddrPort
		want   bool
	}{
		{leader: "n2", voters: map[string]netip.AddrPort{"n2": addr, "n3": addr, "n4": addr}, want: true},
		{leader: "", voters: map[string]netip.AddrPort{"n2": addr, "n3": addr, "n4": addr}, want: true}, // a reply without a leader changes nothing
		{leader: "n2", voters: map[string]netip.AddrPort{"n1": addr, "n2": addr, "n3": addr}, want: false},
	} {
		c.recordReply("n1", tt.leader, tt.voters)
		if got := c.isRemoved(); got != tt.want {
			t.Errorf("leader %q, voters %v: got removed = %t, want %t", tt.leader, tt.voters, got, tt.want)
		}
	}
	anyChanged := c.changes()
	c.recordReply("n1", "n2", map[string]netip.AddrPort{"n2": addr})
	select {
	case <-anyChanged:
	default:
		t.Error("removal from Raft did not notify followers")
	}

	c.setRaftLeader("n2")
	if c.isRemoved() {
		t.Error("node is still marked as removed although Raft has a leader")
	}
}

// A joining node follows the leader before it gets its vote, and a reply from that time omits it.
// The node must still take itself for a voter when the leader fails.
func TestLeaderViewIgnoresRemovalWhileFollowing(t *testing.T) {
	c := newLeaderView()
	others := map[string]netip.AddrPort{"n2": netip.MustParseAddrPort("10.0.0.2:7373")}

	c.setRaftLeader("n2")
	c.recordReply("n1", "n2", others)
	c.setRaftLeader("")
	if c.isRemoved() {
		t.Error("a reply from before the election marked the node as removed")
	}

	c.recordReply("n1", "n2", others)
	if !c.isRemoved() {
		t.Error("a reply after the loss of the leader did not mark the node as removed")
	}
}

// A leader that leaves Raft because of a disk failure may query a voter that still names it as the
// leader. If it accepted that reply, it would follow itself forever.
func TestLeaderViewIgnoresSelfAsLeader(t *testing.T) {
	c := newLeaderView()
	voters := map[string]netip.AddrPort{"n1": netip.MustParseAddrPort("10.0.0.1:7373")}
	if got := c.recordReply("n1", "n1", voters); got != "" || c.currentLeader() != "" {
		t.Errorf("reply names n1: got %q and leader %q, want both empty", got, c.currentLeader())
	}
	changed := c.leaderChanged()
	if got := c.recordReply("n1", "n2", voters); got != "n2" || c.currentLeader() != "n2" {
		t.Errorf("reply names n2: got %q and leader %q, want n2", got, c.currentLeader())
	}
	select {
	case <-changed:
	default:
		t.Error("leader change was not signaled")
	}
}

// oldVoter is a voter of the previous release.
type oldVoter struct {
	skeinv1connect.UnimplementedPeerServiceHandler

	rejectAll bool // rejects every request
}

func (e oldVoter) Follow(_ context.Context, req *skeinv1.FollowRequest, stream skeinv1connect.PeerServiceFollowServerStream) error {
	for _, s := range req.GetSelectors() {
		if e.rejectAll || s.GetKind() == object.KindProjectNetwork || s.GetKind() == object.KindDockerNetwork {
			return connect.NewError(connect.CodePermissionDenied, "no "+s.GetKind())
		}
	}
	return stream.Send(&skeinv1.FollowResponse{Index: uint64(5 + len(req.GetSelectors()))})
}

func TestFollowOlderVoter(t *testing.T) {
	for _, tt := range []struct {
		voter oldVoter
		index uint64
		code  connect.Code
	}{
		{oldVoter{}, 7, connect.CodeUnknown}, // end of stream
		{oldVoter{rejectAll: true}, 0, connect.CodePermissionDenied},
	} {
		server := connect.NewServer()
		mux := http.NewServeMux()
		skeinv1connect.RegisterPeerServiceHandler(server, tt.voter)
		connecthttp.Mount(mux, server)
		srv := httptest.NewServer(mux)
		defer srv.Close()
		r := remote{node: "n2", client: skeinv1connect.NewPeerServiceClient(connect.NewClient(connecthttp.NewTransport(srv.Client(), srv.URL)))}
		var got uint64
		var last error
		selectors := []state.Selector{
			{Kind: object.KindPod},
			{Kind: object.KindService},
			{Kind: object.KindProjectNetwork},
			{Kind: object.KindDockerNetwork},
		}
		for b, err := range r.Follow(t.Context(), 0, "", selectors) {
			got = max(got, b.Index)
			last = err
		}
		if got != tt.index || connect.CodeOf(last) != tt.code {
			t.Errorf("got index %d and error %v, want %d and %v", got, last, tt.index, tt.code)
		}
	}
}
