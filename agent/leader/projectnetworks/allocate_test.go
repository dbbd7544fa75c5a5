package projectnetworks

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/skein-dev/skein/agent/object/projectnetwork"
)

func TestAssign(t *testing.T) {
	t.Parallel()
	addr := func(n byte) netip.Addr { return netip.AddrFrom4([4]byte{172, 18, 0, n}) }
	subnet := projectnetwork.Subnet{Prefix: netip.PrefixFrom(addr(0), 29), Gateway: addr(1), Reserved: []netip.Addr{addr(2), addr(6)}}

	for name, test := range map[string]struct {
		claims []claim
		want   string // the last byte of each address; 0 for none
	}{
		"new services come from the end":            {[]claim{{running: true}, {running: true}}, "[5 4]"},
		"a stopped service keeps its address":       {[]claim{{current: addr(5)}, {running: true}}, "[5 4]"},
		"a request displaces an allocation":         {[]claim{{current: addr(3), running: true}, {requested: addr(3)}}, "[5 3]"},
		"a granted request stays":                   {[]claim{{requested: addr(3), running: true}, {requested: addr(3), current: addr(3)}}, "[5 3]"},
		"a moved container keeps its address":       {[]claim{{requested: addr(2)}}, "[2]"},
		"the gateway is never given":                {[]claim{{requested: addr(1), running: true}}, "[5]"},
		"an address outside the subnet is replaced": {[]claim{{current: addr(9), running: true}}, "[5]"},
		"a full subnet reclaims only what nobody has requested": {
			[]claim{{requested: addr(3)}, {current: addr(4)}, {current: addr(5), running: true}, {running: true}, {running: true}}, "[3 0 5 4 0]",
		},
	} {
		for i := range test.claims {
			test.claims[i].service = fmt.Sprint(i)
		}
		given := assign(subnet, test.claims)

		var got []int
		for _, c := range test.claims {
			got = append(got, int(given[c].As16()[15]))
		}
		if fmt.Sprint(got) != test.want {
			t.Errorf("%s: got %v, want %s", name, got, test.want)
		}
	}
}
