package clusterbackups_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// withoutWAL returns b without the data of shop/wal, and the groups that are missing as a result.
func withoutWAL(b *backup) (*backup, []*skeinv1.RestoreGroup) {
	incomplete := *b
	incomplete.groups = slices.DeleteFunc(slices.Clone(b.groups), func(g *skeinv1.RestoreGroup) bool { return g.GetClaims()[0] == "wal" })
	return &incomplete, []*skeinv1.RestoreGroup{{Namespace: "shop", Claims: []string{"wal"}}}
}

// awaitsData reports whether a claim names a volume that does not exist, so that it gets no empty one.
func (w *world) awaitsData(namespace, name string) bool {
	w.T.Helper()
	claim, err := object.Decode[corev1.PersistentVolumeClaim](w.row(object.KindPersistentVolumeClaim, namespace, name))
	if err != nil {
		w.T.Fatal(err)
	}
	_, exists := w.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	return storage.Provisioned(claim.Spec.VolumeName) && !exists
}

func TestMissingVolumeIsNeverReplacedByAnEmptyOne(t *testing.T) {
	complete := startShop(t).mustExport("")
	b, missing := withoutWAL(complete)
	for name, applied := range map[string]bool{"empty cluster": false, "claims without volumes": true} {
		t.Run(name, func(t *testing.T) {
			w := start(t)
			if applied {
				w.MustApply(shop)
			}
			out := w.mustRestore(b, &request{Phase: plan, Missing: missing})
			if waiting := out.GetWaiting(); !slices.Equal(out.GetWithoutData(), []string{"shop/wal"}) || len(waiting) != 1 || waiting[0].GetName() != "db" {
				t.Errorf("plan = %v, want shop/wal without data and db waiting", out)
			}
			w.restoreWith(b, &request{Missing: missing})
			if !w.awaitsData("shop", "wal") || w.awaitsData("shop", "data") || w.get(object.KindDeployment, "db") == nil {
				t.Fatal("want the Deployment, the data of one claim, and the other claim waiting")
			}

			older := w.mustRestore(complete, &request{Phase: prepare, BackupId: "b0", Namespace: "shop", SkipExisting: true})
			if g := older.GetGroups(); len(g) != 1 || g[0].GetClaims()[0] != "wal" {
				t.Errorf("the older backup restores %v, want only wal", g)
			}
		})
	}

	w := start(t)
	w.mustRestore(b, &request{Phase: prepare, Missing: missing, Namespace: "shop", Into: "staging"})
	if !w.awaitsData("staging", "wal") {
		t.Error("the claim of a copy would get an empty volume")
	}
}

func TestReplaceKeepsWhatTheBackupLacks(t *testing.T) {
	w := startShop(t)
	b, missing := withoutWAL(w.mustExport(""))
	pushed := object.ImageOf(w.Consensus.Store(), "db:1")
	pushed.Spec.Digest = digest.FromString("pushed again").String()
	w.Put(pushed)
	before := w.row(object.KindPersistentVolumeClaim, "shop", "wal").Version

	req := &request{Phase: plan, Replace: true, Missing: missing, MissingImages: []string{"db:1"}}
	out := w.mustRestore(b, req)
	if len(out.GetGroups()) != 1 || len(out.GetWithoutData())+len(out.GetImages()) > 0 || !slices.Equal(out.GetMissingImages(), []string{"db:1"}) {
		t.Errorf("plan = %v, want one group, no claim without data, and db:1 missing", out)
	}
	w.restoreWith(b, req)
	if w.row(object.KindPersistentVolumeClaim, "shop", "wal").Version != before {
		t.Error("the restore changed the claim whose data it lacks")
	}
	if got := object.ImageOf(w.Consensus.Store(), "db:1").Spec.Digest; got != pushed.Spec.Digest {
		t.Errorf("db:1 is now %s, which the backup lacks", got)
	}
}

func TestIncompleteBackupIsRefusedIfPodsWouldStartEmpty(t *testing.T) {
	b, missing := withoutWAL(startShop(t).mustExport(""))
	for want, prepareCluster := range map[string]func(*world){
		"would start on an empty volume": func(w *world) {
			w.MustApply(shop)
			claim := w.claim("wal")
			volume := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "unused"}.Object()
			storage.BindClaim(claim, volume)
			w.Put(volume)
			w.Put(claim)
		},
	} {
		w := start(t)
		prepareCluster(w)
		if _, err := w.restore(b, &request{Phase: plan, Missing: missing}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestReplaceReportsTheDataThatItSetsAside(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	want := map[string]string{"shop/data": w.claim("data").Spec.VolumeName, "shop/wal": w.claim("wal").Spec.VolumeName}
	check := func(when string) {
		t.Helper()
		if diff := cmp.Diff(want, w.mustRestore(b, &request{Phase: plan, Replace: true}).GetSetAside()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
	}
	check("before the restore")

	w.mustRestore(b, &request{Phase: prepare, Replace: true})
	claim := w.claim("data")
	restored := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "restored"}.Object()
	restored.Name = "pvc-restored"
	storage.BindClaim(claim, restored)
	w.Put(restored)
	w.Put(claim)
	check("after an interruption")
	w.mustRestore(b, &request{Phase: prepare, Replace: true})
	check("after another interruption")

	users := w.mustRestore(b, &request{Phase: workloads, Replace: true}).GetUsers()
	if len(users) != 1 || users[0].GetObject().GetName() != "db" || users[0].GetReplicas() != 1 || len(users[0].GetClaims()) != 2 {
		t.Errorf("users = %v, want db with one replica and both claims", users)
	}
	want["shop/data"] = restored.Name
	check("after the restore")
}

func TestRestoreDoesNotWaitForDataOnLostNode(t *testing.T) {
	w := startShop(t)
	b, missing := withoutWAL(w.mustExport(""))
	req := &request{Phase: plan, SkipExisting: true, Missing: missing}
	if waiting := w.mustRestore(b, req).GetWaiting(); len(waiting) > 0 {
		t.Errorf("waiting = %v, want none while the current data is available", waiting)
	}

	w.bind("wal", "gone")
	if waiting := w.mustRestore(b, req).GetWaiting(); len(waiting) != 1 || waiting[0].GetName() != "db" {
		t.Errorf("waiting = %v, want db", waiting)
	}
}
