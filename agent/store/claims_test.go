package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

const database = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {replicas: 2, selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}, persistentVolumeClaimRetentionPolicy: {whenDeleted: WHEN},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}`

// withData creates a claim whose volume was last used three days ago.
func withData(t *testing.T, s *Store, name string) *corev1.PersistentVolume {
	t.Helper()
	claim := &corev1.PersistentVolumeClaim{}
	claim.Name = name
	claim.Namespace = DefaultNamespace
	claim.UID = "uid-of-" + "claim"
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	v.Name = "pvc-" + name
	delete(v.Annotations, storage.AnnotationVolumeNew)
	storage.RecordVolumeUse(v, false, s.cfg.Now().Add(-73*time.Hour))
	storage.BindClaim(claim, v)
	put(t, s, v, 0)
	put(t, s, claim, 0)
	return v
}

func TestStatefulSetReusedDataWarning(t *testing.T) {
	s := newStore()
	withData(t, s, "data-db-0")
	withData(t, s, "data-db-2")
	retains := strings.Replace(database, "WHEN", "Retain", 1)
	done, err := s.Apply(t.Context(), admin, manifests(t, retains), ApplyOptions{})
	const want = `statefulset/db reuses the data of data-db-0, last used 3 days ago; to start empty, run "skein delete sts/db" and "skein volume rm data-db-0", then try again`
	if err != nil || !slices.Contains(done.Results[0].Warnings, want) {
		t.Errorf("apply: got %q, %v; want %q", done.Results[0].Warnings, err, want)
	}
	done, err = s.Apply(t.Context(), admin, manifests(t, strings.Replace(retains, "replicas: 2", "replicas: 3", 1)), ApplyOptions{})
	const grown = `statefulset/db reuses the data of data-db-2, last used 3 days ago; to start empty, run "skein scale sts/db --replicas 2" and "skein volume rm data-db-2", then try again`
	if err != nil || !slices.Equal(done.Results[0].Warnings, []string{grown}) {
		t.Errorf("scale up: got %q, %v; want %q", done.Results[0].Warnings, err, grown)
	}
	if done, err = s.Apply(t.Context(), admin, manifests(t, strings.Replace(retains, "image: db", "image: db:2", 1)), ApplyOptions{}); err != nil || len(done.Results[0].Warnings) > 0 {
		t.Errorf("image change: got %q, %v; want no warnings", done.Results[0].Warnings, err)
	}
}

func TestRecreatedClaimWarning(t *testing.T) {
	s := newStore()
	v := withData(t, s, "data")
	claims, _ := object.Lookup("pvc")
	if _, err := s.deleteNamed(t.Context(), claims, DefaultNamespace, "data", -1); err != nil {
		t.Fatal(err)
	}
	const again = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`
	for _, discarded := range []bool{false, true} {
		if discarded {
			row, _ := s.state().Get(object.KeyOf(v))
			storage.DiscardVolume(v, s.cfg.Now().Add(storage.KeepDeleted))
			put(t, s, v, row.Version)
		}
		done, err := s.Apply(t.Context(), admin, manifests(t, again), ApplyOptions{DryRun: true})
		if err != nil || strings.Contains(strings.Join(done.Results[0].Warnings, ""), "last used 3 days ago") == discarded {
			t.Errorf("discarded = %v: Apply() = %q, %v; want a reuse warning only if the data was not discarded", discarded, done.Results[0].Warnings, err)
		}
	}
}

func TestClaimRetentionWhenDeleted(t *testing.T) {
	for when, wantDeleted := range map[string]bool{"Retain": false, "Delete": true} {
		s := newStore()
		v := withData(t, s, "data-db-0")
		withData(t, s, "data-dbs-0")
		if _, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(database, "WHEN", when, 1)), ApplyOptions{}); err != nil {
			t.Fatal(err)
		}
		sets, _ := object.Lookup("sts")
		if _, err := s.deleteNamed(t.Context(), sets, DefaultNamespace, "db", -1); err != nil {
			t.Fatal(err)
		}
		_, exists := s.state().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: DefaultNamespace, Name: "data-db-0"})
		_, others := s.state().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: DefaultNamespace, Name: "data-dbs-0"})
		row, kept := s.state().Get(object.KeyOf(v))
		if exists == wantDeleted || !others || !kept {
			t.Errorf("%s: claim exists = %v, unrelated claim exists = %v, volume exists = %v; want only the "+
				"StatefulSet's claim deleted, and only with Delete", when, exists, others, kept)
			continue
		}
		if got, err := object.Decode[corev1.PersistentVolume](row); err != nil || storage.Discarded(got) != wantDeleted {
			t.Errorf("%s: discarded = %v, error = %v; want the volume discarded only with Delete", when, storage.Discarded(got), err)
		}
	}
}

func TestOnlySizeOfClaimTemplateCanChange(t *testing.T) {
	s := newStore()
	text := strings.Replace(database, "WHEN", "Retain", 1)
	for _, change := range []struct{ old, next, wantErr string }{
		{"", "", ""},
		{"storage: 1Gi", "storage: 2Gi", ""},
		{"storage: 1Gi", "storage: 1Gi", ""},
		{"storage: 1Gi}}", "storage: 2Gi}}, storageClassName: fast", "spec.volumeClaimTemplates[0].spec: "},
		{"name: data", "name: files", "spec.volumeClaimTemplates[0].metadata.name"},
	} {
		out, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(text, change.old, change.next, 1)), ApplyOptions{})
		if err == nil {
			warned := strings.Contains(strings.Join(out.Results[0].Warnings, "\n"), "keep their size")
			if shrinks := change.next == "storage: 1Gi"; warned != shrinks {
				t.Errorf("%q: warnings = %q, want one about the claims' size: %t", change.next, out.Results[0].Warnings, shrinks)
			}
		}
		if (err == nil) != (change.wantErr == "") || err != nil && !strings.Contains(err.Error(), change.wantErr) {
			t.Errorf("%q instead of %q: Apply() = %v, want error %q", change.next, change.old, err, change.wantErr)
		}
		if manifestErr := new(manifest.Error); err != nil && (!errors.As(err, &manifestErr) || manifestErr.Hint == "") {
			t.Errorf("%q: error %v has no hint", change.next, err)
		}
	}
}

func TestImageFilesUnknownClaimWarning(t *testing.T) {
	const workload = `{apiVersion: apps/v1, kind: %s, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},%s template: {metadata: {labels: {app: web},
  annotations: {skein.dev/image-files: %q}}, spec: {containers: [{name: c, image: c}], volumes: [{name: site, persistentVolumeClaim: {claimName: web-data}}]}}}}`
	const template = ` serviceName: web, volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}],`
	for _, tt := range []struct{ kind, more, names, want string }{
		{"Deployment", "", "site", ""},
		{"Deployment", "", "web-data", ""},
		{"Deployment", "", "site,data", `deployment "web": annotation skein.dev/image-files refers to "data", but the Pod template uses no claim with that name`},
		{"StatefulSet", template, "site,data", ""},
	} {
		done, err := newStore().Apply(t.Context(), admin, manifests(t, fmt.Sprintf(workload, tt.kind, tt.more, tt.names)), ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		warnings := slices.DeleteFunc(done.Results[0].Warnings, func(w string) bool { return !strings.Contains(w, "image-files") })
		if strings.Join(warnings, "; ") != tt.want {
			t.Errorf("%s with %q: warnings = %q, want %q", tt.kind, tt.names, warnings, tt.want)
		}
	}
}
