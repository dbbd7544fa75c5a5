package volume

import (
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestChooseUnknown(t *testing.T) {
	unknown := []*skeinv1.UnknownVolume{
		{Volume: "pvc-a1", Namespace: "shop", Claim: "ledger"},
		{Volume: "pvc-a2", Namespace: "shop", Claim: "ledger", Deleted: true},
		{Volume: "pvc-b1", Namespace: "shop", Claim: "twice"},
		{Volume: "pvc-b2", Namespace: "shop", Claim: "twice"},
		{Volume: "pvc-c1", Namespace: "blog", Claim: "posts"},
		{Volume: "pvc-d1"},
	}
	kept := make([]deletedVolume, 1)
	kept[0].Metadata.Name = "pvc-kept"

	for name, tt := range map[string]struct {
		claim, volume string
		kept          []deletedVolume
		want          string
		choices       int
	}{
		"the volume that was in use":      {claim: "ledger", want: "pvc-a1"},
		"the deleted one":                 {claim: "ledger", volume: "pvc-a2", want: "pvc-a2"},
		"an ambiguous prefix":             {claim: "ledger", volume: "pvc-a", choices: 2},
		"two that were in use":            {claim: "twice", choices: 2},
		"also one that the cluster keeps": {claim: "ledger", kept: kept, choices: 2},
		"the one that the cluster keeps":  {claim: "ledger", kept: kept, volume: "pvc-k"},
		"not the one that it keeps":       {claim: "ledger", kept: kept, volume: "pvc-a1", want: "pvc-a1"},
		"a claim of another namespace":    {claim: "posts"},
		"a volume without a name":         {claim: "any", volume: "pvc-d1", want: "pvc-d1"},
		"a prefix of another claim's":     {claim: "any", volume: "pvc-c"},
	} {
		got, choices := undeletion{namespace: "shop", claim: tt.claim, volume: tt.volume}.chooseUnknown(unknown, tt.kept)
		if got.GetVolume() != tt.want || len(choices) != tt.choices {
			t.Errorf("%s: got %q and %d choices, want %q and %d", name, got.GetVolume(), len(choices), tt.want, tt.choices)
		}
	}
}
