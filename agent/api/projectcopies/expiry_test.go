package projectcopies_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (w *world) namespace(name string) *corev1.Namespace {
	return get[corev1.Namespace](w, key(object.KindNamespace, "", name))
}

func (w *world) addImage(ref string) state.Key {
	img := &object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName(ref), UID: "image"}}
	img.Spec.Reference = ref
	img.Spec.Digest = fmt.Sprintf("sha256:%064x", len(ref))
	w.Put(img)

	return object.KeyOf(img)
}

// addSite returns the keys of a Site, and of the Secret with its certificate.
func (w *world) addSite(owner, host string) (site, secret state.Key) {
	s := &ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: ingress.SiteName(host), UID: "site"}}
	s.Spec = ingress.SiteSpec{Host: host, Owner: owner, Issuer: ingress.IssuerLocal}
	w.Put(s)

	certificate := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: ingress.SystemNamespace, Name: ingress.CertificateSecret(host), UID: "secret"}}
	w.Put(certificate)

	return object.KeyOf(s), object.KeyOf(certificate)
}

func TestExpiryLeavesNothing(t *testing.T) {
	w := newWorld(t)
	w.start(time.Hour)
	w.mustFill()

	built, err := w.Images.Familiar("pr-worker")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.client.SetProjectCopy(t.Context(), &skeinv1.SetProjectCopyRequest{Project: "pr", Images: []string{"pr-worker"}}); err != nil {
		t.Fatal(err)
	}

	site, certificate := w.addSite("pr", "pr.example.com")
	_, otherCertificate := w.addSite("shop", "shop.example.com")
	gone := []state.Key{certificate, w.addImage(object.NamespaceImage("pr", "web:v2")), w.addImage(built), object.ProjectCopyKey("pr")}
	kept := []state.Key{otherCertificate, w.addImage(object.NamespaceImage("shop", "web:v1")), w.addImage("postgres:18")}

	w.advance(0)
	w.advance(time.Hour - time.Second)
	if w.record().Expired {
		t.Fatal("the copy has expired early")
	}

	w.advance(time.Second)
	w.advance(time.Second)
	if w.namespace("pr").DeletionTimestamp == nil {
		t.Fatal("the namespace of the expired copy is not being deleted")
	}

	w.collect("pr")
	w.advance(time.Second)
	w.wantRefusal("is being removed", func() error { return apitest.ErrorOf(w.Apply(namespace("pr"))) })

	if _, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(site, object.AnyVersion)}}); err != nil {
		t.Fatal(err)
	}
	w.advance(time.Second)

	for _, key := range gone {
		if w.exists(key) {
			t.Errorf("%s is left", key)
		}
	}
	for _, key := range kept {
		if !w.exists(key) {
			t.Errorf("%s was deleted", key)
		}
	}
	if len(w.data("pr")) != 0 || len(w.data("shop")) != 3 {
		t.Errorf("the copy has the data %v, and the source %v", w.data("pr"), w.data("shop"))
	}
}

func TestExpiryKeepsOlderNamespace(t *testing.T) {
	w := newWorld(t)
	w.MustApply(namespace("pr"))
	w.MustApply("{apiVersion: v1, kind: ConfigMap, metadata: {name: earlier, namespace: pr}}")
	w.start(time.Hour)
	w.mustFill()
	w.MustApply(deployment("pr", mountsDB, ""))
	w.MustApply("{apiVersion: v1, kind: ConfigMap, metadata: {name: files, namespace: pr, labels: {app.kubernetes.io/part-of: pr}}}")
	w.MustApply("{apiVersion: v1, kind: Secret, metadata: {name: compose.env, namespace: pr, labels: " +
		"{app.kubernetes.io/part-of: pr, app.kubernetes.io/component: data, compose.skein.dev/env: record}}}")
	w.Put(&release.History{ObjectMeta: metav1.ObjectMeta{Namespace: "pr", Name: release.ProjectHistory, UID: "history"}})
	w.Put(&release.Content{ObjectMeta: metav1.ObjectMeta{Namespace: "pr", Name: "project.1", UID: "content"}, History: release.ProjectHistory})

	w.advance(0)
	w.advance(time.Hour)
	for range 3 { // the workloads, the other objects, and the volumes
		w.advance(time.Second)
	}

	var left []string
	for _, row := range w.Consensus.Store().List(state.AllKinds, "pr", "") {
		left = append(left, row.Key.Name)
	}
	if fmt.Sprint(left) != "[earlier]" || len(w.data("pr")) > 0 || w.record() != nil {
		t.Errorf("left with the objects %v, the data %v and the record %+v", left, w.data("pr"), w.record())
	}
	if ns := w.namespace("pr"); ns.DeletionTimestamp != nil || ns.Annotations[core.AnnotationCopyOf] != "" {
		t.Errorf("the namespace is %+v, want an ordinary one", ns.ObjectMeta)
	}
}

func TestExpiryIgnoresWallClock(t *testing.T) {
	w := newWorld(t)
	setAhead := w.StopClock()
	w.start(time.Hour)
	w.advance(0)

	setAhead(365 * 24 * time.Hour)
	w.advance(20 * time.Minute)

	// A new leader continues from the stored time.
	w.term = w.Server.ProjectCopies.NewTerm()
	w.advance(time.Hour)
	w.advance(39 * time.Minute)
	if w.record().Expired {
		t.Fatal("the copy has expired early")
	}

	w.advance(time.Minute)
	if !w.record().Expired {
		t.Error("the copy has not expired")
	}
}

func TestLifetimeIsExtendedAndShown(t *testing.T) {
	w := newWorld(t)
	w.start(time.Hour)
	w.advance(0)
	w.advance(59 * time.Minute)

	if _, err := w.client.SetProjectCopy(t.Context(), &skeinv1.SetProjectCopyRequest{Project: "pr", TtlMs: (72 * time.Hour).Milliseconds()}); err != nil {
		t.Fatal(err)
	}
	w.start(0)
	w.MustApply(namespace("pr"))

	annotations := w.namespace("pr").Annotations
	at, err := time.Parse(time.RFC3339, annotations[core.AnnotationExpires])
	if err != nil || time.Until(at).Round(time.Hour) != 72*time.Hour || annotations[core.AnnotationCopyOf] != "shop" {
		t.Errorf("the namespace has the annotations %v, want a copy of shop for three days", annotations)
	}

	w.advance(0)
	w.advance(71 * time.Hour)
	if w.record().Expired {
		t.Error("the copy has expired despite the extension")
	}
}

func TestDeletedCopyWithoutExpiryKeepsDataRecoverable(t *testing.T) {
	w := newWorld(t)
	w.start(0)
	w.mustFill()
	name := get[corev1.PersistentVolumeClaim](w, key(object.KindPersistentVolumeClaim, "pr", "db")).Spec.VolumeName

	w.collect("pr")
	w.advance(0)

	v := get[corev1.PersistentVolume](w, key(object.KindPersistentVolume, "", name))
	if v.DeletionTimestamp != nil || !storage.Discarded(v) || w.record() != nil {
		t.Errorf("the volume is %+v and the record %+v; want only discarded data", v.ObjectMeta, w.record())
	}
}

func TestOnlyCopiesExpire(t *testing.T) {
	w := newWorld(t)
	ns := w.namespace("shop")
	ns.Annotations = map[string]string{core.AnnotationCopyOf: "other", core.AnnotationExpires: "2001-01-01T00:00:00Z"}
	w.Put(ns)

	w.advance(0)
	w.advance(1000 * time.Hour)
	w.advance(time.Second)
	if w.namespace("shop").DeletionTimestamp != nil || len(w.data("shop")) != 3 {
		t.Error("annotations have made the project expire")
	}

	w.wantRefusal("shop is not a copy", func() error {
		return apitest.ErrorOf(w.client.SetProjectCopy(t.Context(), &skeinv1.SetProjectCopyRequest{Project: "shop", TtlMs: 1000}))
	})
}

func TestRestoredCopyIsIsolatedAndDoesNotExpire(t *testing.T) {
	w := &world{World: apitest.New(t)}
	w.MustApply(namespace("shop"))
	req := &skeinv1.SetProjectCopyRequest{Project: "pr", Source: "shop", TtlMs: 1000, AllowEgress: new(true)}
	if _, err := newClient(w.World).SetProjectCopy(t.Context(), req); err != nil {
		t.Fatal(err)
	}

	restored := &world{World: apitest.Start(t)}
	resp, err := restored.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{})
	if err != nil {
		t.Fatal(err)
	}

	r := restored.record()
	if r == nil || r.Source != "shop" || r.Expiry != nil || r.AllowEgress || !restored.exists(object.EgressLimitKey("pr")) {
		t.Errorf("the restored record is %+v, want an isolated copy without an expiry", r)
	}
	if restored.exists(object.ProjectCopyKey("shop")) || !strings.Contains(resp.String(), "no longer expires") {
		t.Errorf("the restore returned %v, want only pr to be a copy, with a warning", resp)
	}
}

func TestRestoredProjectDoesNotExpireWithCopyOfItsName(t *testing.T) {
	w := &world{World: apitest.New(t), now: time.Now()}
	w.term = w.Server.ProjectCopies.NewTerm()
	w.MustApply(namespace("shop"))
	w.MustApply(namespace("pr"))
	ordinary := w.SaveSnapshot()

	req := &skeinv1.SetProjectCopyRequest{Project: "pr", Source: "shop", TtlMs: time.Hour.Milliseconds()}
	if _, err := newClient(w.World).SetProjectCopy(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	w.advance(0)

	if _, err := w.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	if w.record().Expiry == nil {
		t.Fatal("restoring the copy itself has canceled its expiry")
	}

	resp, err := w.RestoreSnapshot(ordinary, &skeinv1.RestoreSnapshotRequest{})
	if err != nil || !strings.Contains(resp.String(), "no longer expires") {
		t.Fatalf("the restore returned %v, %v; want a warning", resp, err)
	}

	w.advance(2 * time.Hour)
	if r := w.record(); r.Expired || r.Expiry != nil || w.namespace("pr").Annotations[core.AnnotationExpires] != "" {
		t.Errorf("the record is %+v and the namespace %+v, want no expiry", r, w.namespace("pr").ObjectMeta)
	}
}

func TestCopyIsRestoredIntoExistingNamespace(t *testing.T) {
	for name, tt := range map[string]struct {
		existing string
		isolated bool
		warning  string
	}{
		"empty":           {"{apiVersion: v1, kind: ConfigMap, metadata: {name: earlier, namespace: pr}}", true, "stays isolated"},
		"another project": {deployment("pr", "", ""), false, "are not isolated"},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{World: apitest.New(t)}
			w.MustApply(namespace("shop"))
			req := &skeinv1.SetProjectCopyRequest{Project: "pr", Source: "shop", TtlMs: time.Hour.Milliseconds()}
			if _, err := newClient(w.World).SetProjectCopy(t.Context(), req); err != nil {
				t.Fatal(err)
			}

			restored := &world{World: apitest.Start(t)}
			restored.MustApply(namespace("pr"))
			restored.MustApply(tt.existing)
			resp, err := restored.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{})
			if err != nil || !strings.Contains(resp.String(), tt.warning) {
				t.Fatalf("the restore returned %v, %v; want a warning with %q", resp, err, tt.warning)
			}

			r := restored.record()
			if (r != nil) != tt.isolated || restored.exists(object.EgressLimitKey("pr")) != tt.isolated {
				t.Fatalf("the record is %+v, want isolated = %t", r, tt.isolated)
			}
			if r != nil && (r.Expiry != nil || r.OwnsNamespace || r.NamespaceUID != string(restored.namespace("pr").UID)) {
				t.Errorf("the record is %+v, want one for the existing namespace, without an expiry", r)
			}
		})
	}
}

// The restore of a cluster backup does not write a namespace that exists.
func TestKeptNamespaceOfRestoredProjectDoesNotExpire(t *testing.T) {
	w := newWorld(t)
	w.MustApply(namespace("pr"))
	row, _ := w.Consensus.Store().Get(key(object.KindNamespace, "", "pr"))
	ordinary, err := manifest.FromSnapshot(row)
	if err != nil {
		t.Fatal(err)
	}
	w.start(time.Hour)

	for _, dryRun := range []bool{true, false} {
		warnings, err := w.Backend.Store.Previews().RestoreKept(t.Context(), store.Cluster("n1"), ordinary, dryRun)
		if err != nil || len(warnings) != 1 {
			t.Fatalf("RestoreKept() = %q, %v; want one warning", warnings, err)
		}
		if expires := w.record().Expiry != nil; expires != dryRun {
			t.Errorf("with dryRun = %t, the copy expires: %t", dryRun, expires)
		}
	}
}
