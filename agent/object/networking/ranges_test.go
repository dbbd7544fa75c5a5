package networking

import (
	"net/netip"
	"strings"
	"testing"
)

func newRanges(pods, services string) (Ranges, error) {
	p, _ := netip.ParsePrefix(pods)
	s, _ := netip.ParsePrefix(services)
	return NewRanges(p, s)
}

func TestNewRanges(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ pods, services, wantErr string }{
		{"100.64.0.0/10", "192.168.7.0/24", ""},
		{"172.24.16.0/20", "", ""},
		{"10.0.0.0/8", "", "overlaps the Service range 10.96.0.0/16"},
		{"", "10.70.0.0/16", "overlaps the Service range 10.70.0.0/16"},
		{"172.24.0.0/21", "", "from /8 to /20"},
		{"", "172.16.0.0/12", "from /16 to /24"},
		{"172.25.0.0/14", "", "as in 172.24.0.0/14"},
		{"fd00::/16", "", "not an IPv4 range"},
		{"169.0.0.0/8", "", "reserved range 169.254.0.0/16"},
		{"", "240.1.0.0/16", "reserved range 224.0.0.0/3"},
	} {
		_, err := newRanges(tt.pods, tt.services)
		if (err == nil) != (tt.wantErr == "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
			t.Errorf("NewRanges(%s, %s) = %v, want %q", tt.pods, tt.services, err, tt.wantErr)
		}
	}
	if r, err := newRanges("10.64.0.0/12", "10.96.0.0/16"); err != nil || r != (Ranges{}) {
		t.Errorf("the explicit defaults are %+v, %v; want the zero value", r, err)
	}
}

// Nodes of earlier releases compute the same addresses for the default ranges.
func TestDefaultProbeAddresses(t *testing.T) {
	t.Parallel()
	primary, secondary := Ranges{}.ProbeAddresses(netip.MustParsePrefix("10.67.9.0/24"))
	if primary.String() != "10.67.9.255" || secondary.String() != "10.79.243.9" {
		t.Errorf("ProbeAddresses() = %s, %s; want 10.67.9.255, 10.79.243.9", primary, secondary)
	}
}

func TestProbeAddressesAreUniqueAndInNoBlock(t *testing.T) {
	t.Parallel()
	for _, pods := range []string{"11.0.0.0/8", "10.64.0.0/12", "172.24.0.0/15", "172.24.0.0/16", "172.24.128.0/17", "172.24.16.0/20"} {
		r, err := newRanges(pods, "")
		if err != nil {
			t.Fatal(err)
		}
		previous := LastAddress(r.Block(r.Blocks() - 1))
		for i := range r.Blocks() {
			_, secondary := r.ProbeAddresses(r.Block(i))
			if !previous.Less(secondary) || !r.Pods().Contains(secondary) {
				t.Fatalf("%s: block %s has the secondary address %s, want one in the range after %s", pods, r.Block(i), secondary, previous)
			}
			previous = secondary
		}
	}
}
