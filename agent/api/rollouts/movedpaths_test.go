package rollouts_test

import (
	"log/slog"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// placedService mounts the claim db and the path /srv/data.
func placedService(readOnlyPath bool) *appsv1.Deployment {
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "web"}}
	d.Spec.Template.Annotations = map[string]string{inplace.Annotation: inplace.Mounts{Paths: map[string]string{"data": "/srv/data"}}.String()}
	d.Spec.Template.Spec = corev1.PodSpec{
		Containers: []corev1.Container{{Name: "web", VolumeMounts: []corev1.VolumeMount{{Name: "db"}, {Name: "data", ReadOnly: readOnlyPath}}}},
		Volumes: []corev1.Volume{
			{Name: "db", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}},
			{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/data"}}},
		},
	}
	return d
}

// recordRelease stores release 1 of a workload, with a snapshot of each claim.
func recordRelease(t *testing.T, term *controller.Term, w *apitest.World, workload *appsv1.Deployment, claims []string) {
	t.Helper()
	data := &release.Data{}
	for _, claim := range claims {
		snapshot := storage.Snapshot{ID: "s1", Phase: storage.SnapshotReady, Expires: time.Now().Add(time.Hour)}
		w.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: claim, UID: "state"}, Mirror: &storage.MirrorState{Snapshots: []storage.Snapshot{snapshot}}})
		data.Claims = append(data.Claims, storage.ReleaseClaim{Claim: claim, State: storage.ClaimSaved, Volume: claim, Snapshot: snapshot.ID})
	}

	catalog := history.New(term, observe.New(term, nil))
	err := catalog.Update(t.Context(), object.ProjectHistoryKey("default"), func(h *history.Copy) error {
		if err := catalog.Capture(h, h.Add(release.Release{Outcome: release.Succeeded, Data: data}), plan.Objects{workload}); err != nil {
			return err
		}
		return catalog.Commit(t.Context(), h)
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestHistoryOffersNoDataThatAMoveHasMadeUnreachable(t *testing.T) {
	t.Parallel()
	converted := inplace.Status{Volumes: []inplace.Volume{{Path: "/srv/data", Claim: "dir-data"}}}
	returned := inplace.Status{Returned: []string{"/srv/data"}}
	for name, tt := range map[string]struct {
		status         inplace.Status
		snapshots      []string
		readOnly, kept bool
	}{
		"no move":                      {snapshots: []string{"db"}, kept: true},
		"converted later":              {status: converted, snapshots: []string{"db"}},
		"read-only, converted later":   {status: converted, snapshots: []string{"db"}, readOnly: true, kept: true},
		"converted before":             {status: converted, snapshots: []string{"db", "dir-data"}, kept: true},
		"the only data has moved back": {status: returned, snapshots: []string{"dir-data"}},
		"other data has not":           {status: returned, snapshots: []string{"db", "dir-data"}, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			term := controller.NewTerm(leadertest.New(t, "n1").TermConfig(), slog.New(slog.DiscardHandler))
			defer term.Close()
			w := apitest.StartOn(t, apitest.SharedConsensus(term.Store, term.Consensus.Commit))
			w.Backend.Cfg.Sealer = term.Sealer

			recordRelease(t, term, w, placedService(tt.readOnly), tt.snapshots)
			w.Put(&placement.ProjectPlacement{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: inplace.Name, UID: "placement"}, Spec: inplace.Spec{Node: "n1"}, Status: tt.status,
			})

			client := skeinv1connect.NewRolloutServiceClient(w.Dial(w.Server.SocketHandler(), ""))
			listed, err := client.ListReleases(t.Context(), &skeinv1.ListReleasesRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if kept := listed.GetReleases()[0].GetDataUntil() != 0; kept != tt.kept {
				t.Errorf("the history shows kept data: %t, want %t", kept, tt.kept)
			}
		})
	}
}

func TestEarlierReleaseKeepsTheCurrentUpload(t *testing.T) {
	t.Parallel()
	term := controller.NewTerm(leadertest.New(t, "n1").TermConfig(), slog.New(slog.DiscardHandler))
	defer term.Close()
	w := apitest.StartOn(t, apitest.SharedConsensus(term.Store, term.Consensus.Commit))
	recordRelease(t, term, w, placedService(true), nil)

	// An apply after the conversion has replaced the first Secret with a version.
	w.Put(&placement.ProjectPlacement{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: inplace.Name, UID: "placement"}, Spec: inplace.Spec{Node: "n1"},
		Status: inplace.Status{Uploads: []inplace.Upload{{Path: "/srv/data", Secret: "dir-data"}}},
	})
	live := placedService(true)
	live.Spec.Template.Spec.Volumes[1].VolumeSource = corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "dir-data-version"}}
	w.Put(live)
	w.Put(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "dir-data-version", UID: "secret"}})

	h, err := object.ReadHistory(term.Store, object.ProjectHistoryKey("default"))
	if err != nil {
		t.Fatal(err)
	}
	saved, err := history.ReadObjects(term.Store, term.Sealer, h, 1)
	if err != nil || len(saved) != 2 {
		t.Fatalf("got %d objects, %v; want the service and its Secret", len(saved), err)
	}
	mounted := saved[0].(*appsv1.Deployment).Spec.Template.Spec.Volumes[1].Secret.SecretName
	if mounted != "dir-data-version" || saved[1].GetName() != mounted {
		t.Errorf("the release mounts secret/%s, and has secret/%s", mounted, saved[1].GetName())
	}
}
