package podip

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

func newTestPool(t *testing.T, blocks ...string) (*Pool, *time.Time) {
	t.Helper()
	now := time.Now()
	a := New()
	a.now = func() time.Time { return now }
	a.Restore(nil)
	var list []netip.Prefix
	for _, b := range blocks {
		list = append(list, netip.MustParsePrefix(b))
	}
	a.SetBlocks(list)
	return a, &now
}

func mustAllocate(t *testing.T, a *Pool, pod string) netip.Addr {
	t.Helper()
	addr, err := a.Allocate(pod)
	if err != nil {
		t.Fatalf("allocate for %s: %v", pod, err)
	}
	return addr
}

func TestAddressesAreStableAndUnique(t *testing.T) {
	a, _ := newTestPool(t, "10.64.3.0/24")
	owners := map[netip.Addr]string{}
	for i := range 200 {
		pod := fmt.Sprint("p", i)
		addr := mustAllocate(t, a, pod)
		if other := owners[addr]; other != "" {
			t.Fatalf("%s was allocated to both %s and %s", addr, other, pod)
		}
		owners[addr] = pod
		if again := mustAllocate(t, a, pod); again != addr {
			t.Errorf("address of %s changed from %s to %s", pod, addr, again)
		}
	}
}

func TestPoolExhaustion(t *testing.T) {
	a, now := newTestPool(t, "10.64.3.0/29", "10.64.9.0/30")
	for i := range 8 {
		addr := mustAllocate(t, a, fmt.Sprint("p", i))
		if b := addr.As4(); b[3] == 0 || addr == netip.MustParseAddr("10.64.3.7") || addr == netip.MustParseAddr("10.64.9.3") {
			t.Errorf("allocated reserved address %s", addr)
		}
	}
	_, err := a.Allocate("one more")
	if err == nil || !strings.Contains(err.Error(), "no free address in 10.64.3.0/29, 10.64.9.0/30: 8 are in use") {
		t.Fatalf("ninth allocation: got %v, want an exhaustion error", err)
	}
	released := a.Lookup("p3")
	a.Release("p3")
	if _, err := a.Allocate("one more"); err == nil {
		t.Error("a released address was reused before the delay")
	}
	*now = now.Add(reuseDelay)
	if addr := mustAllocate(t, a, "one more"); addr != released {
		t.Errorf("got %s, want %s, the only free one", addr, released)
	}
}

func TestRestoredAddressesAreNotReallocated(t *testing.T) {
	a := New()
	a.SetBlocks([]netip.Prefix{netip.MustParsePrefix("10.64.3.0/24")})
	if _, err := a.Allocate("new"); !errors.Is(err, ErrNoBlock) {
		t.Fatalf("allocation before restore: got %v, want ErrNoBlock", err)
	}
	a.Restore([]container.Sandbox{{Pod: "old", Address: netip.MustParseAddr("10.64.3.1")}, {Pod: "host"}})
	if got := mustAllocate(t, a, "old"); got != netip.MustParseAddr("10.64.3.1") {
		t.Errorf("restored Pod got %s, want its old address", got)
	}
	if got := mustAllocate(t, a, "new"); got == netip.MustParseAddr("10.64.3.1") {
		t.Error("a new Pod got the address of a restored Pod")
	}
}
