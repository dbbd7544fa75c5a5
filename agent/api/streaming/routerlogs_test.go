package streaming_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/peer"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// unreachablePeers fails all calls to other nodes.
type unreachablePeers struct{ apitest.NoPeers }

func (p unreachablePeers) Transport() http.RoundTripper { return p }

func (unreachablePeers) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("no route")
}

func TestRouterLogs(t *testing.T) {
	w := apitest.New(t)
	w.Backend.Cfg.Peers = unreachablePeers{}
	w.Put(peer.NewNode("n2", "f2", netip.MustParseAddrPort("192.0.2.2:7373"), "node2", time.Now()))
	w.Backend.Cfg.RouterLogs = func(_ context.Context, req *skeinv1.RouterLogsRequest, send func([]byte) error) error {
		return send(fmt.Appendf(nil, "access=%t\n", req.GetAccess()))
	}
	read := func(role backend.Role, node string) (got []string, err error) {
		token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: role.String()})
		if err != nil {
			t.Fatal(err)
		}
		client := skeinv1connect.NewRouterLogServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
		stream, err := client.RouterLogs(t.Context(), &skeinv1.RouterLogsRequest{Node: node, Access: true})
		for err == nil {
			var msg *skeinv1.RouterLogsResponse
			if msg, err = stream.Receive(); err == nil {
				got = append(got, msg.GetNode()+": "+string(msg.GetLines())+msg.GetNotice())
			}
		}
		return got, err
	}

	got, err := read(backend.RoleView, "")
	want := []string{"n1: access=true\n", "n2: cannot read the router's log on node n2: node n2 is not responding"}
	if diff := cmp.Diff(want, got); diff != "" || !errors.Is(err, io.EOF) {
		t.Errorf("all nodes: %v (-want +got):\n%s", err, diff)
	}
	_, err = read(backend.RoleView, "n2")
	apitest.WantError(t, err, connect.CodeUnavailable, backend.ExitFailed)
	_, err = read(backend.RoleView, "n3")
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
	_, err = read(backend.RoleMetrics, "")
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
}
