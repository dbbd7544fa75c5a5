package projectactivity

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/network/dataplane"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

type fakeNetwork struct {
	index uint64
	scans int
}

func (n *fakeNetwork) AwaitIndex(_ context.Context, index uint64) error {
	n.index = index
	return nil
}

func (*fakeNetwork) Blocked(_, _ string) (map[string]map[string]int64, bool) {
	return map[string]map[string]int64{"job": {"example.com": 3}}, true
}

func (n *fakeNetwork) Contacts(string) (map[string]dataplane.Contacts, error) {
	n.scans++
	return map[string]dataplane.Contacts{"web": {Served: []int32{80}}}, nil
}

func TestPolling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := &fakeNetwork{}
		r := &Reporter{Network: network, Written: func(string) int64 { return 10 }}
		r.Usage = func(context.Context, ...string) ([]container.Usage, error) {
			return []container.Usage{{ID: container.ID{Pod: "a"}, CPU: 1}, {ID: container.ID{Pod: "b"}, CPU: 2}}, nil
		}

		r.Logs = func(_ context.Context, id container.ID, _ container.LogOptions, send func(container.LogLine) error) error {
			if id.Pod != "a" {
				return container.ErrNotFound
			}
			return send(container.LogLine{Time: time.Unix(0, 5)})
		}

		req := &skeinv1.ProjectActivityRequest{ClosureUid: "c", ClosureVersion: 7, Pods: map[string]string{"a": "web", "b": "web"}}
		want := &skeinv1.ProjectActivityResponse{Partial: true, Services: services{
			"web": {Served: []int32{80}, CpuNs: 3, WrittenBytes: 20, LastLogUnixNano: 5},
			"job": {Blocked: map[string]int64{"example.com": 3}},
		}}
		for range 10 {
			if got, err := r.ProjectActivity(t.Context(), req); err != nil || !proto.Equal(got, want) {
				t.Fatalf("got %v, %v; want %v", got, err, want)
			}
			time.Sleep(200 * time.Millisecond)
		}

		if network.scans != 2 || network.index != 7 {
			t.Errorf("got %d scans at index %d, want 2 at 7", network.scans, network.index)
		}
	})
}
