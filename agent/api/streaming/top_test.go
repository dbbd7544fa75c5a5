package streaming_test

import (
	"context"
	"errors"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeUsage reports fixed container usage.
type fakeUsage struct {
	backend.Containers
	usage []*skeinv1.ContainerUsage
	err   error
}

func (b fakeUsage) Usage(context.Context) ([]*skeinv1.ContainerUsage, error) { return b.usage, b.err }

// gossipPeers reports fixed node health.
type gossipPeers struct{ apitest.NoPeers }

func (gossipPeers) Health() map[string]backend.Health {
	return map[string]backend.Health{"n1": {State: "alive", CPU: 0.25, Memory: 0.5, Disk: 0.75}, "n2": {State: "dead"}}
}

func tableCells(t *testing.T, resp *skeinv1.TopResponse, err error) [][]string {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	out := [][]string{resp.GetTable().GetColumns()}
	for _, r := range resp.GetTable().GetRows() {
		out = append(out, r.GetCells())
	}
	return out
}

func TestTopPods(t *testing.T) {
	w := apitest.New(t)
	for name, node := range map[string]string{"web-1": "n1", "web-2": "n1", "late": ""} {
		w.Put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID("uid-" + name), Labels: map[string]string{"name": name}},
			Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "c"}, {Name: "d"}}},
		})
	}
	w.Server.Cfg.Containers = fakeUsage{usage: []*skeinv1.ContainerUsage{
		{PodUid: "uid-web-1", Container: "c", CpuMilli: 10, MemoryBytes: 3 << 20},
		{PodUid: "uid-web-1", Container: "d", CpuMilli: 5, MemoryBytes: 1 << 20, ThrottledPermille: 250},
		{PodUid: "uid-web-2", Container: "c", CpuMilli: 20, MemoryBytes: 2 << 20},
		{PodUid: "of-another-namespace", Container: "c", CpuMilli: 20, MemoryBytes: 2 << 20},
	}}
	client := skeinv1connect.NewInsideServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	top := func(req *skeinv1.TopRequest) [][]string {
		t.Helper()
		resp, err := client.Top(t.Context(), req)
		return tableCells(t, resp, err)
	}
	tests := map[string]struct {
		req  *skeinv1.TopRequest
		want [][]string
	}{
		"pods, by name": {
			&skeinv1.TopRequest{Kind: "pods"},
			[][]string{{"NAME", "CPU(cores)", "MEMORY(bytes)"}, {"web-1", "15m", "4Mi"}, {"web-2", "20m", "2Mi"}},
		},
		"pods, by CPU": {
			&skeinv1.TopRequest{Kind: "pods", SortBy: "cpu"},
			[][]string{{"NAME", "CPU(cores)", "MEMORY(bytes)"}, {"web-2", "20m", "2Mi"}, {"web-1", "15m", "4Mi"}},
		},
		"containers of one Pod": {
			&skeinv1.TopRequest{Kind: "po", AllNamespaces: true, LabelSelector: "name=web-1", Containers: true, SortBy: "memory"},
			[][]string{{"NAMESPACE", "POD", "NAME", "CPU(cores)", "MEMORY(bytes)"}, {"default", "web-1", "c", "10m", "3Mi"}, {"default", "web-1", "d", "5m", "1Mi"}},
		},
		"wide": {
			&skeinv1.TopRequest{Kind: "pod", Wide: true},
			[][]string{{"NAME", "CPU(cores)", "MEMORY(bytes)", "THROTTLED", "NODE"}, {"web-1", "15m", "4Mi", "25%", "n1"}, {"web-2", "20m", "2Mi", "0%", "n1"}},
		},
		"one by name": {
			&skeinv1.TopRequest{Kind: "pod", Name: "web-2"},
			[][]string{{"NAME", "CPU(cores)", "MEMORY(bytes)"}, {"web-2", "20m", "2Mi"}},
		},
	}
	for name, tt := range tests {
		if diff := cmp.Diff(tt.want, top(tt.req)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
	w.Server.Cfg.Containers = fakeUsage{err: errors.New("no")}
	resp, err := client.Top(t.Context(), &skeinv1.TopRequest{Kind: "pods"})
	if err != nil || len(resp.GetNotices()) != 1 || len(resp.GetTable().GetRows()) != 0 {
		t.Errorf("Top() with a failing node = %v, %v; want one notice and no rows", resp, err)
	}
	for _, req := range []*skeinv1.TopRequest{{Kind: "pods", SortBy: "name"}, {Kind: "deploy"}, {Kind: "pods", LabelSelector: "=="}} {
		if _, err := client.Top(t.Context(), req); connect.CodeOf(err) != connect.CodeInvalidArgument {
			t.Errorf("Top(%v) = %v, want InvalidArgument", req, err)
		}
	}
	if _, err := client.Top(t.Context(), &skeinv1.TopRequest{Kind: "pods", Name: "nobody"}); connect.CodeOf(err) != connect.CodeNotFound {
		t.Errorf("unknown Pod: got %v, want NotFound", err)
	}
}

func TestTopNodes(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Peers = gossipPeers{}
	for _, name := range []string{"n1", "n2"} {
		w.Put(&corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)},
			Status: corev1.NodeStatus{Capacity: corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("2Gi"),
			}},
		})
	}
	client := skeinv1connect.NewInsideServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	resp, err := client.Top(t.Context(), &skeinv1.TopRequest{Kind: "nodes"})
	want := [][]string{
		{"NAME", "CPU(cores)", "CPU%", "MEMORY(bytes)", "MEMORY%"},
		{"n1", "1000m", "25%", "1024Mi", "50%"},
		{"n2", "<unknown>", "<unknown>", "<unknown>", "<unknown>"},
	}
	if diff := cmp.Diff(want, tableCells(t, resp, err)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	resp, err = client.Top(t.Context(), &skeinv1.TopRequest{Kind: "nodes", Wide: true})
	want = [][]string{
		{"NAME", "CPU(cores)", "CPU%", "MEMORY(bytes)", "MEMORY%", "DISK%"},
		{"n1", "1000m", "25%", "1024Mi", "50%", "75%"},
		{"n2", "<unknown>", "<unknown>", "<unknown>", "<unknown>", "<unknown>"},
	}
	if diff := cmp.Diff(want, tableCells(t, resp, err)); diff != "" {
		t.Errorf("wide (-want +got):\n%s", diff)
	}
}
