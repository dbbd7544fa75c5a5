package neglect

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// slowHosts waits for a host that never responds, and then returns the report of another.
type slowHosts struct{ calls atomic.Int32 }

func (h *slowHosts) ListHosts(ctx context.Context, _ *skeinv1.ListHostsRequest) (*skeinv1.ListHostsResponse, error) {
	h.calls.Add(1)
	<-ctx.Done()
	report := &skeinv1.HostReport{Node: "n2", BootId: "first", RebootDueSeconds: int64(maxRebootDelay.Seconds())}
	return &skeinv1.ListHostsResponse{Hosts: []*skeinv1.HostReport{report}}, nil
}

// This test hangs, as a simulation would, if the second caller stops virtual time while it waits.
func TestConcurrentCallersAskHostsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := &slowHosts{}
		finder := New(nil, hosts, nil)

		var callers sync.WaitGroup
		for range 2 {
			callers.Go(func() {
				if got := finder.overdueBoots(t.Context()); got["n2"] != "first" {
					t.Errorf("overdueBoots() = %v, want the first boot of n2", got)
				}
			})
		}
		callers.Wait()

		if got := hosts.calls.Load(); got != 1 {
			t.Errorf("the hosts were asked %d times, want once", got)
		}
	})
}
