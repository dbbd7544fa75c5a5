package handover

import (
	"slices"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestMoveDoesNotWarnAboutTheOtherClaimsOfAGroup(t *testing.T) {
	t.Parallel()
	alone := []string{"db"}
	group := []string{"db", "wal"}
	for _, tc := range []struct {
		saved *skeinv1.SavedVolume
		want  []string
	}{
		{&skeinv1.SavedVolume{Group: alone, Notices: []string{"skipped"}}, []string{"skipped"}},
		{&skeinv1.SavedVolume{Group: group}, nil},
		{&skeinv1.SavedVolume{Group: group, Notices: []string{"skipped", "only db"}}, []string{"skipped"}},
		{&skeinv1.SavedVolume{Group: group, Notices: []string{"only db", "unfrozen"}, Unfrozen: true}, []string{"unfrozen"}},
	} {
		if got := relevantNotices(tc.saved); !slices.Equal(got, tc.want) {
			t.Errorf("relevantNotices(%v) = %q, want %q", tc.saved, got, tc.want)
		}
	}
}
