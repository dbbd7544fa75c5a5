package webhook_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestVolumeRemovalIsReviewed(t *testing.T) {
	f := newFixture(t)
	f.MustApply(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
	f.register("Validating", "keep", "persistentvolumeclaims", "", deny)
	client := skeinv1connect.NewStorageServiceClient(f.Dial(f.Server.SocketHandler(), ""))
	_, err := client.RemoveVolumes(t.Context(), &skeinv1.RemoveVolumesRequest{Claims: []string{"data"}, Now: true})
	wantError(t, err, "not today")
	f.wantCalls("DELETE PersistentVolumeClaim data")
	f.kube.Do("GET", core+"persistentvolumeclaims/data", "").Want(200)
}

// Release 0.2.0 skips these objects for every user, so they must not make an apply fail.
func TestUnwritableOperatorObjectsAreSkipped(t *testing.T) {
	hook := func(group string) string {
		return strings.Replace(configuration("Validating", "v", `url: "https://hook.localhost"`, "dials", ""), `apiGroups: ["*"]`, "apiGroups: ["+group+"]", 1)
	}
	const dials = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: dials.example.test}, spec: {
  group: example.test, scope: Namespaced, names: {plural: dials, kind: Dial},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}
---
{apiVersion: example.test/v1, kind: Dial, metadata: {name: d}}`
	editor := store.Writer{Can: func(a authz.Attributes) error {
		if a.Namespace == "" {
			return errors.New("not an administrator")
		}
		return nil
	}}
	for _, tt := range []struct {
		name, text string
		by         store.Writer
		installed  bool
		skipped    int
	}{
		{"administrator", hook("example.test") + "\n---\n" + dials, store.Writer{Can: store.Unrestricted}, false, 0},
		{"editor", hook("example.test") + "\n---\n" + dials, editor, false, 3},
		{"installed", hook("example.test") + "\n---\n" + dials, editor, true, 1},
		{"built-in group", hook("apps"), editor, false, 0},
		{"policy", strings.ReplaceAll(dials, "Dial", "DialPolicy"), editor, false, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			if tt.installed {
				f.MustApply(dials)
			}
			list, _, _, err := manifest.ParseSupported(t.Context(), "t.yaml", []byte(tt.text), "default", nil)
			if err != nil {
				t.Fatal(err)
			}
			s := store.New(store.Config{Log: f.Backend.Cfg.Consensus})
			kept, _ := s.SkipExtensions(tt.by, list)
			kept, _ = s.SkipUnavailable(tt.by, kept)
			if len(list)-len(kept) != tt.skipped {
				t.Errorf("skipped %d objects, want %d", len(list)-len(kept), tt.skipped)
			}
		})
	}
}
