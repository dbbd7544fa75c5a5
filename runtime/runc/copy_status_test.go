package runc

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/runc/transfer"
)

func TestParseStatus(t *testing.T) {
	t.Parallel()
	const rest = "Gid:\t998\t998\t998\t998\nGroups:\t44 \n"
	const caps = "CapEff:\t00000000a80425fb\n"
	tests := map[string]struct {
		text string
		want transfer.Request
	}{
		"root":                               {"Uid:\t0\t0\t0\t0\n" + rest + caps + "CapAmb:\t0000000000000000\n", transfer.Request{GID: 998, Groups: []int{44}, Caps: 0x1b}},
		"non-root before exec":               {"Uid:\t999\t999\t999\t999\n" + rest + caps + "CapAmb:\t0000000000000000\n", transfer.Request{UID: 999, GID: 998, Groups: []int{44}}},
		"non-root with ambient capabilities": {"Uid:\t999\t999\t999\t999\n" + rest + caps + "CapAmb:\t0000000000000001\n", transfer.Request{UID: 999, GID: 998, Groups: []int{44}, Caps: 1}},
		"non-root without CapAmb":            {"Uid:\t999\t999\t999\t999\n" + rest + caps, transfer.Request{UID: 999, GID: 998, Groups: []int{44}}},
	}
	for name, tt := range tests {
		var got transfer.Request
		if err := parseStatus([]byte(tt.text), &got); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
