package storage

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestMessagesKeepStartsAndDifferences(t *testing.T) {
	t.Parallel()
	member := mirrorstate.Member{Image: "a", Node: "n1", Started: mirrorstate.Start{Epoch: 4, ID: "x"}}
	differences := mirrorstate.Differences{Files: []string{"orders"}, Unrepaired: 4096, Problem: "no room"}
	report := MirrorCopy{Status: mirrorstate.Status{
		Record:   mirrorstate.Record{Members: []mirrorstate.Member{member}},
		Restored: true,
		Mirrors:  []mirrorstate.Mirror{{Node: "n2", Differences: differences}},
	}}
	if diff := cmp.Diff(report, MirrorCopyOf(report.Message())); diff != "" {
		t.Errorf("report (-want +got):\n%s", diff)
	}

	proposal := mirrorstate.Proposal{Term: "t", StartID: "x"}
	if diff := cmp.Diff(proposal, MirrorProposalOf(MirrorProposalMessage("v", proposal))); diff != "" {
		t.Errorf("proposal (-want +got):\n%s", diff)
	}
}
