package runc

import (
	"os"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// An agent that was paused while the shim killed a Pod may renew the lease before it has recorded
// the containers' exits.
func TestLeaseLostAfterLateRenewal(t *testing.T) {
	t.Parallel()
	d := &Driver{shim: shim.Dir(t.TempDir()), groups: &cgroups{unified: true}, lapsed: map[string]time.Time{}}
	if err := os.MkdirAll(d.shim.Leases(), 0o700); err != nil {
		t.Fatal(err)
	}
	now := shim.SinceBoot()
	if err := d.Lease(t.Context(), "pod", now-2*time.Second, now-time.Second); err != nil {
		t.Fatal(err)
	}
	killed := &exit{Code: 137, Signal: 9, Finished: time.Now().Add(-time.Second)}
	if err := d.Lease(t.Context(), "pod", now+time.Hour, now+2*time.Hour); err != nil {
		t.Fatal(err)
	}
	if !d.leaseLost("pod", killed) {
		t.Error("killed before the renewal: leaseLost = false, want true")
	}
	for name, e := range map[string]*exit{
		"killed after the renewal": {Code: 137, Signal: 9, Finished: time.Now().Add(time.Second)},
		"exited on its own":        {Code: 1, Finished: killed.Finished},
	} {
		if d.leaseLost("pod", e) {
			t.Errorf("%s: leaseLost = true, want false", name)
		}
	}
	if d.leaseLost("other", killed) {
		t.Error("Pod without a lease: leaseLost = true, want false")
	}
}
