package handover

import (
	"slices"
	"strings"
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

func TestDamagedFileDoesNotMoveToDocker(t *testing.T) {
	t.Parallel()
	req := &skeinv1.SaveVolumeRequest{Namespace: "shop", Claim: "db"}
	report := &skeinv1.DamageReport{Files: []*skeinv1.DamagedFile{{Path: "orders"}}}

	err := checkIntact(req, &skeinv1.SavedVolume{Damaged: []*skeinv1.DamagedClaim{{Report: report}}})
	if err == nil || !strings.Contains(err.Error(), `"orders"`) {
		t.Errorf("got %v, want an error that names the file", err)
	}
	if err := checkIntact(req, &skeinv1.SavedVolume{}); err != nil {
		t.Errorf("an intact volume: %v", err)
	}
}
