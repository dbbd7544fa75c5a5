package bootstrap

import (
	"testing"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

func TestFormatHeldBack(t *testing.T) {
	replica := consensus.NewReplica(consensus.ReplicaConfig{})
	batch := state.Batch{Index: 1, Reset: true}
	for _, name := range []string{"n1", "n2", "n3"} {
		batch.Puts = append(batch.Puts, &state.Row{Key: state.Key{Kind: object.KindNode, Name: name}, Version: 1})
	}
	replica.Store().ApplyBatch(batch)
	next := uint32(firstFormat + 1)
	for _, tt := range []struct {
		own    uint32
		others map[string]uint32
		want   string
	}{
		{firstFormat, map[string]uint32{"n2": firstFormat, "n3": firstFormat}, ""},
		{next, map[string]uint32{"n2": next, "n3": next}, ""}, // the format is about to be raised
		{next, map[string]uint32{"n2": firstFormat, "n3": next}, "features of format 5 are disabled until every node supports it: n2 supports format 4"},
		{firstFormat, map[string]uint32{"n2": next, "n3": next}, "features of format 5 are disabled until every node supports it: n1 supports format 4"},
		{firstFormat, map[string]uint32{"n2": next}, "features of format 5 are disabled until every node supports it: n1 supports format 4, n3 is unreachable"},
	} {
		f := Format{Name: "n1", Newest: tt.own, Replica: replica, SupportedBy: func(node string) (uint32, bool) {
			format, alive := tt.others[node]
			return format, alive
		}}
		if got := f.HeldBack(); got != tt.want {
			t.Errorf("n1 supports %d, others %v: got %q, want %q", tt.own, tt.others, got, tt.want)
		}
	}
}
