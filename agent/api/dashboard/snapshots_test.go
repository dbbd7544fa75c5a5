package dashboard_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestApplicationShowsSnapshots(t *testing.T) {
	f := populated(t)
	f.MustApply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}},
  spec: {containers: [{name: db, image: db}], volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}}}`)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: true})
	storage.BindClaim(claim, v)
	f.Put(v)
	f.Put(claim)
	f.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s"}, VolumeUID: v.UID, Mirror: &storage.MirrorState{
		Record: mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: "n2"}, mirrorstate.Member{Image: "b", Node: "n1"}),
		Snapshots: []storage.Snapshot{{
			ID: "1", Name: "nightly" + markup, At: time.Now().Add(-3 * time.Hour), Reason: storage.SnapshotBeforeRevert, Phase: storage.SnapshotReady,
			Nodes: []string{"n1"}, Expires: time.Date(2099, 1, 2, 3, 4, 0, 0, time.UTC),
		}},
		Revert: &storage.Revert{Name: "nightly", Phase: storage.RevertStopping, Problem: "no room"},
	}})
	f.Server.Cfg.MirrorReports = func(string, string) (storage.MirrorCopy, bool) {
		var report storage.MirrorCopy
		report.Snapshots.List = []mirrorstate.Snapshot{{ID: "1", Bytes: 37 << 20}}
		return report, true
	}
	const url = "app?ns=default&kind=deployment&name=db"

	page := awaitContent(t, f.user("edit", "").stream(url), "mirror on n1, in sync")
	wantText(t, page, "nightly&lt;img", "3h ago", "37Mi", "kept until 2099-01-02 03:04 UTC")
	wantNoText(t, page, markup)

	page = awaitContent(t, f.user("view", "").stream(url), "mirror on n1, in sync")
	wantText(t, page, "reverting to a snapshot: stopping the Pods; no room")
	wantNoText(t, page, "nightly", "snapshots-title")
}
