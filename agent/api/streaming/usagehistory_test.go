package streaming_test

import (
	"context"
	"math"
	"net/netip"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/peer"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// historyPeers has a dead node n2 and a node n3 with a history.
type historyPeers struct{ gossipPeers }

func (historyPeers) Inside(string) skeinv1connect.InsidePeerServiceClient {
	return historyPeer{}
}

type historyPeer struct {
	skeinv1connect.InsidePeerServiceClient
}

func (historyPeer) NodeUsageHistory(context.Context, *skeinv1.NodeUsageHistoryRequest) (*skeinv1.UsageHistoryResponse, error) {
	return &skeinv1.UsageHistoryResponse{CpuMilli: []float64{10, 20, math.NaN(), math.NaN()}}, nil
}

func TestUsageHistoryAddsNodes(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Peers = historyPeers{}
	for _, node := range []string{"n2", "n3"} {
		w.Put(peer.NewNode(node, "f", netip.MustParseAddrPort("192.0.2.2:7373"), node, time.Now()))
	}
	w.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "pod", Labels: map[string]string{"app": "web"}}})
	for name, selector := range map[string]map[string]string{"web": {"app": "web"}, "db": {"app": "db"}, "manual": nil} {
		w.Put(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)}, Spec: corev1.ServiceSpec{Selector: selector}})
	}
	w.Server.Cfg.UsageHistory = func(req *skeinv1.NodeUsageHistoryRequest) (*skeinv1.UsageHistoryResponse, error) {
		if diff := cmp.Diff([][]string{{"pod"}, {"web"}}, [][]string{req.GetOwners(), req.GetServices()}); diff != "" {
			t.Errorf("owners and Services (-want +got):\n%s", diff)
		}
		return &skeinv1.UsageHistoryResponse{CpuMilli: []float64{1, math.NaN(), 3, math.NaN()}}, nil
	}
	client := skeinv1connect.NewInsideServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	got, err := client.UsageHistory(t.Context(), &skeinv1.UsageHistoryRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "web"}})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]float64{11, 20, 3, math.NaN()}, got.GetCpuMilli()[:4], cmpopts.EquateNaNs()); diff != "" {
		t.Errorf("CPU (-want +got):\n%s", diff)
	}
	want := []string{"usage on node n2 is not included: the node is down"}
	if diff := cmp.Diff(want, got.GetNotices()); diff != "" {
		t.Errorf("notices (-want +got):\n%s", diff)
	}
	_, err = client.UsageHistory(t.Context(), &skeinv1.UsageHistoryRequest{Object: &skeinv1.ObjectRef{Kind: "service", Name: "web"}})
	if connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("usage of a Service: %v", err)
	}
}
