package variables

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clitest"
	"github.com/skein-dev/skein/cli/internal/manifest"
)

func TestUnusedEnvSecrets(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	secret := func(name string, age time.Duration) string {
		return fmt.Sprintf(`{"metadata":{"name":%q,"creationTimestamp":%q}}`, name, now.Add(-age).Format(time.RFC3339))
	}
	secrets := []string{secret("young", time.Minute), secret("applied", 48*time.Hour), secret("unused", 48*time.Hour)}
	documents := map[string]string{}
	for _, kind := range []string{"statefulsets", "revisions", "deployments", "daemonsets", "cronjobs", "jobs", "pods"} {
		secrets = append(secrets, secret("in-"+kind, 48*time.Hour))
		documents[kind] = `{"secretKeyRef":{"name":"in-` + kind + `"}}`
	}
	documents["secrets"] = `{"kind":"List","items":[` + strings.Join(secrets, ",") + `]}`
	project := &compose.Manifest{UnmountedVersions: []compose.FileVersion{{Name: "old-file"}, {Name: "new-file", Created: now}, {Name: "in-pods"}}}

	for name, tt := range map[string]struct {
		failures map[string]connect.Code
		want     []string
	}{
		"all kinds":       {nil, []string{"unused", "old-file"}},
		"unreadable kind": {map[string]connect.Code{"pods": connect.CodeUnavailable}, nil},
	} {
		cluster := &client.Cluster{ClusterServiceClient: clitest.ListsByKind{Documents: documents, Failures: tt.failures}, Namespace: "shop"}
		refs, err := unusedEnvSecrets(t.Context(), cluster, &manifest.Manifest{Project: project, Data: []byte("name: applied")}, now)

		var got []string
		for _, ref := range refs {
			got = append(got, ref.GetName())
		}
		if !slices.Equal(got, tt.want) || (err != nil) != (tt.want == nil) {
			t.Errorf("%s: got %v and error %v, want %v", name, got, err, tt.want)
		}
	}
}
