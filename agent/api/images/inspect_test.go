package images_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestPeriodicPullSkipsRecentlyResolvedTag(t *testing.T) {
	w := apitest.New(t)
	w.Images.Registry = map[string]string{"web:1": "sha256:" + strings.Repeat("1", 64)}
	const missing, always = skeinv1.PullPolicy_PULL_POLICY_MISSING, skeinv1.PullPolicy_PULL_POLICY_ALWAYS
	for _, req := range []*skeinv1.InspectImageRequest{
		{MaxAgeSeconds: 3600, DryRun: true}, // records nothing
		{MaxAgeSeconds: 3600},
		{MaxAgeSeconds: 3600},
		{},
	} {
		req.Reference = "web:1"
		req.PullPolicy = always
		if _, err := imageClient(w).InspectImage(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff([]skeinv1.PullPolicy{always, always, missing, always}, w.Images.Policies); diff != "" {
		t.Errorf("policies (-want +got):\n%s", diff)
	}
}

func TestInspectionOnFullDiskAdvisesToFreeSpace(t *testing.T) {
	w := apitest.New(t)
	w.Images.InspectErr = connect.NewError(connect.CodeResourceExhausted, "not enough disk space")

	_, err := imageClient(w).InspectImage(t.Context(), &skeinv1.InspectImageRequest{Reference: "web:1"})
	if hint := apitest.Hint(err); !strings.Contains(hint, "free some disk space") {
		t.Errorf("hint for %v = %q, want advice to free space", err, hint)
	}
}
