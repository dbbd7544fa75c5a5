package cli

import (
	"maps"
	"slices"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestAFolderIsCopiedUnlessItsClaimHasData(t *testing.T) {
	got := slices.Sorted(maps.Keys(volumesByClaim([]*skeinv1.VolumeInfo{
		{Claim: "removing", Node: "n1", Removing: true},
		{Claim: "lost", Node: "n1", Phase: phaseLost},
		{Claim: "deleted", Node: "n2", KeptUntil: 1},
		{Claim: "discarded", Node: "n2", KeptUntil: 1, Discarded: true},
		{Claim: "used", Node: "n3"},
	})))
	if want := []string{"deleted", "used"}; !slices.Equal(got, want) {
		t.Errorf("claims with data: %v, want %v", got, want)
	}
}
