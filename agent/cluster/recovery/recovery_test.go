package recovery

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/storage/volumename"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

var (
	stateAt = time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	earlier = stateAt.Add(-time.Hour)
	later   = stateAt.Add(time.Hour)

	oldDigest = "sha256:" + strings.Repeat("1", 64)
	newDigest = "sha256:" + strings.Repeat("2", 64)
)

// A world is the state of project shop in release 1. Its service db runs oldDigest of db:1 on the claim data.
type world struct {
	*testing.T
	store *state.Store
}

func meta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID("uid-" + name)}
}

func template(digest string) corev1.PodTemplateSpec {
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{
			Labels:      map[string]string{release.LabelProject: "shop", release.LabelService: "db"},
			Annotations: map[string]string{object.AnnotationImageDigests: `{"db:1":"` + digest + `"}`},
		},
		Spec: corev1.PodSpec{
			NodeName:   "n1",
			Containers: []corev1.Container{{Name: "db", Image: "db:1", VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}}},
			Volumes:    []corev1.Volume{{Name: "data", VolumeSource: claim}},
		},
	}
}

func newWorld(t *testing.T) world {
	w := world{t, state.New()}
	w.put(&corev1.Node{ObjectMeta: meta("", "n1")})
	w.put(&corev1.Namespace{ObjectMeta: meta("", "shop")})
	w.putHistory(func(*release.History) {})
	w.putDeployment(oldDigest)

	pod := &corev1.Pod{ObjectMeta: template(oldDigest).ObjectMeta, Spec: template(oldDigest).Spec}
	pod.Namespace = "shop"
	pod.Name = "db-1"
	pod.UID = "pod"
	w.check(core.SetPodVolumes(pod, core.PodVolumes{"data": {ID: "pvc-uid-data", New: true}}))
	w.put(pod)

	w.put(&corev1.PersistentVolumeClaim{ObjectMeta: meta("shop", "data")})
	w.putVolume(func(*corev1.PersistentVolume, *storage.VolumeState) {})
	return w
}

func (w world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w world) put(obj object.Object) {
	w.Helper()
	op, err := object.Put(obj, 0)
	w.check(err)
	op.Expect = nil
	w.check(w.store.Apply(w.store.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}}))
}

func (w world) putDeployment(digest string) {
	d := &appsv1.Deployment{ObjectMeta: meta("shop", "db"), Spec: appsv1.DeploymentSpec{Template: template(digest)}}
	d.Labels = d.Spec.Template.Labels
	w.put(d)
}

func (w world) putHistory(change func(*release.History)) {
	h := &release.History{ObjectMeta: meta("shop", release.ProjectHistory), Releases: []release.Release{{Number: 1, Outcome: release.Succeeded}}}
	change(h)
	w.put(h)
}

func (w world) putVolume(change func(*corev1.PersistentVolume, *storage.VolumeState)) {
	pv := storage.ProvisionedVolume{Claim: &corev1.PersistentVolumeClaim{ObjectMeta: meta("shop", "data")}, Node: "n1", UID: "volume"}.Object()
	volume := &storage.VolumeState{ObjectMeta: meta("", pv.Name), VolumeUID: pv.UID, Mirror: &storage.MirrorState{}}
	change(pv, volume)
	w.put(pv)
	w.put(volume)
}

func read[T any](w world, kind, namespace, name string) *T {
	w.Helper()
	row, exists := w.store.Get(state.Key{Kind: kind, Namespace: namespace, Name: name})
	if !exists {
		return nil
	}
	obj, err := object.Decode[T](row)
	w.check(err)
	return obj
}

func (w world) history() *release.History {
	return read[release.History](w, release.KindHistory, "shop", release.ProjectHistory)
}

func (w world) volume() *storage.VolumeState {
	return read[storage.VolumeState](w, object.KindVolumeState, "", "pvc-uid-data")
}

func (w world) prepare(changes ...func(*Input)) *Report {
	w.Helper()
	in := Input{Store: w.store, StateAt: stateAt, Node: "n1", Now: later, Local: state.New()}
	for _, change := range changes {
		change(&in)
	}
	report, err := Prepare(in)
	w.check(err)
	return report
}

func run(service, digest string, number int64, at time.Time) volumename.Runs {
	return volumename.Runs{{Service: service, Workload: service, Image: service + ":1", Digest: digest, Release: number, At: at}}
}

func TestJudge(t *testing.T) {
	for _, tt := range []struct {
		name       string
		template   string // the digest of the Deployment; its Pod has oldDigest
		runs       volumename.Runs
		wantReason string
		wantDigest string
	}{
		{"current", oldDigest, run("db", oldDigest, 1, earlier), "", oldDigest},
		{"restarted later", oldDigest, run("db", oldDigest, 1, later), "", oldDigest},
		{"lost release", oldDigest, run("db", newDigest, 2, later), "release 2 has run", newDigest},
		{"lost release of local files", oldDigest, run("db", oldDigest, 2, later), "release 2 has run", oldDigest},
		{"lost release on a node with a slow clock", oldDigest, run("db", newDigest, 2, earlier), "release 2 has run", newDigest},
		{"image changed by hand", oldDigest, run("db", newDigest, 1, later), "service db last ran db:1", newDigest},
		{"unknown service", oldDigest, run("migrate", newDigest, 0, later), "service migrate last ran", ""},
		{"service removed earlier", oldDigest, run("migrate", newDigest, 1, earlier), "", ""},
		{"template that has not run yet", newDigest, run("db", oldDigest, 1, earlier), "", ""},
		{"Pod that was replaced", newDigest, run("db", newDigest, 1, later), "service db last ran db:1", newDigest},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			w.putDeployment(tt.template)
			project, err := ReadProject(w.store, "shop")
			w.check(err)

			got := project.Judge(tt.runs, stateAt)
			if !strings.HasPrefix(got.Reason, tt.wantReason) || (got.Reason == "") != (tt.wantReason == "") {
				t.Errorf("Reason = %q, want %q", got.Reason, tt.wantReason)
			}
			if got.Digests["db:1"] != tt.wantDigest {
				t.Errorf("Digests = %v, want db:1 at %q", got.Digests, tt.wantDigest)
			}
		})
	}
}

func TestPrepareHoldsEveryProjectUntilItIsChecked(t *testing.T) {
	w := newWorld(t)
	report := w.prepare(func(in *Input) {
		in.Runs = map[string]volumename.Runs{
			"shop": run("db", oldDigest, 1, earlier), "lost": run("db", newDigest, 1, later), "deleted": run("db", oldDigest, 1, earlier),
		}
	})

	want := &Report{Projects: []Project{{Name: "lost", Missing: true}, {Name: "shop"}}, Nodes: []string{"n1"}}
	if diff := cmp.Diff(want, report); diff != "" {
		t.Errorf("report (-want +got):\n%s", diff)
	}
	if hold := w.history().Hold; !hold.Is(release.HoldChecking) {
		t.Errorf("Hold = %+v, want it checking", hold)
	}
	if pod := read[corev1.Pod](w, object.KindPod, "shop", "db-1"); pod.Annotations[release.AnnotationHeld] == "" {
		t.Error("the node may start the Pod")
	}
}

func TestPrepareEndsOperations(t *testing.T) {
	trialIn := func(phase release.TrialPhase) func(world) {
		return func(w world) {
			w.putHistory(func(h *release.History) {
				h.Add(release.Release{Outcome: release.InProgress})
				h.Run = &release.Run{Number: 2}
				h.Trial = &release.Trial{Previous: 1, Number: 2, Phase: phase}
			})
			w.put(&release.Closure{ObjectMeta: meta("shop", release.ProjectHistory)})
		}
	}
	onVolume := func(change func(*storage.VolumeState)) func(world) {
		return func(w world) { w.putVolume(func(_ *corev1.PersistentVolume, v *storage.VolumeState) { change(v) }) }
	}

	for _, tt := range []struct {
		name      string
		begin     func(world)
		wantState release.HoldState
	}{
		{"trial that has changed nothing", trialIn(release.TrialPreparing), release.HoldChecking},
		{"trial", trialIn(release.TrialStarting), release.HoldStopped},
		{"undo of a trial", trialIn(release.TrialUndoing), release.HoldStopped},
		{"undo", func(w world) { w.putHistory(func(h *release.History) { h.Undo = &release.Undo{} }) }, release.HoldStopped},
		{"release", func(w world) { w.putHistory(func(h *release.History) { h.Run = &release.Run{} }) }, release.HoldStopped},
		{"revert", onVolume(func(v *storage.VolumeState) { v.Mirror.Revert = &storage.Revert{Phase: storage.RevertWriting} }), release.HoldStopped},
		{"conversion", onVolume(func(v *storage.VolumeState) { v.Move = &storage.VolumeMove{Convert: storage.ToMirrored} }), release.HoldStopped},
		{"conversion of restored data", onVolume(func(v *storage.VolumeState) { v.AwaitsMirror = true }), release.HoldStopped},
		{"move", onVolume(func(v *storage.VolumeState) { v.Move = &storage.VolumeMove{To: "n2"} }), release.HoldChecking},
		{"move of a path", func(w world) {
			move := &inplace.Move{Phase: inplace.Placing, Back: true}
			w.put(&placement.ProjectPlacement{ObjectMeta: meta("shop", inplace.Name), Status: inplace.Status{Move: move}})
		}, release.HoldStopped},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			tt.begin(w)
			if report := w.prepare(); len(report.Ended) != 1 {
				t.Errorf("Ended = %q, want one operation", report.Ended)
			}

			h := w.history()
			if h.Trial != nil || h.Undo != nil || h.Run != nil || h.Head().Outcome == release.InProgress || !h.Hold.Is(tt.wantState) {
				t.Errorf("got %+v with the hold %+v, want no operation, and the state %s", h, h.Hold, tt.wantState)
			}
			if v := w.volume(); v.Reverting() || v.Move != nil || v.AwaitsMirror {
				t.Errorf("the volume still has an operation: %+v", v)
			}
			if p, _ := object.PlacementOf(w.store, "shop"); p != nil && p.Status.Move.Active() {
				t.Error("the path is still being moved")
			}
			if _, closed := w.store.Get(object.ClosureKey("shop")); closed {
				t.Error("the project is still closed")
			}
		})
	}
}

func TestPrepareWithdrawsInstructionsOfNodes(t *testing.T) {
	w := newWorld(t)
	entry := storage.NodeMirror{
		Claim: "shop/data", Release: earlier, Revert: storage.NodeRevert{Target: "a"}, Conversion: storage.NodeConversion{To: storage.ToMirrored},
	}
	w.put(&storage.VolumeAssignment{ObjectMeta: meta("", "n1"), Mirrors: map[string]storage.NodeMirror{"pvc": entry}})
	w.prepare()

	got := read[storage.VolumeAssignment](w, object.KindVolumeAssignment, "", "n1").Mirrors["pvc"]
	if diff := cmp.Diff(storage.NodeMirror{Claim: "shop/data"}, got); diff != "" {
		t.Errorf("assignment (-want +got):\n%s", diff)
	}
}

func TestPrepareEndsExpiries(t *testing.T) {
	w := newWorld(t)
	w.putVolume(func(pv *corev1.PersistentVolume, v *storage.VolumeState) {
		storage.DiscardVolume(pv, stateAt)
		v.Mirror.Snapshots = []storage.Snapshot{{ID: "a", Phase: storage.SnapshotReady, Expires: stateAt}}
	})
	w.put(&cluster.ProjectCopy{ObjectMeta: meta("", "shop"), Expiry: &cluster.CopyExpiry{}, Pending: []cluster.PendingVolume{{ID: "b"}}})
	if report := w.prepare(); len(report.Kept) != 3 {
		t.Errorf("Kept = %q, want the volume, its snapshots and the preview", report.Kept)
	}

	pv := read[corev1.PersistentVolume](w, object.KindPersistentVolume, "", "pvc-uid-data")
	if until, _ := storage.KeptUntil(pv); !storage.Retained(pv) || until.Year() != 9999 {
		t.Errorf("the deleted volume has the policy %s and expires at %v", pv.Spec.PersistentVolumeReclaimPolicy, until)
	}
	if snapshot := w.volume().Mirror.Snapshots[0]; !snapshot.KeptByUser() {
		t.Errorf("the snapshot expires at %v", snapshot.Expires)
	}
	if preview := read[cluster.ProjectCopy](w, cluster.KindProjectCopy, "", "shop"); preview.Expiry != nil || len(preview.Pending) > 0 {
		t.Errorf("the leader would delete parts of %+v", preview)
	}
}

func TestPrepareAdoptsNewerNodesAndPlaces(t *testing.T) {
	w := newWorld(t)
	w.put(&placement.ProjectPlacement{ObjectMeta: meta("shop", inplace.Name)})
	local := newWorld(t)
	local.put(&placement.ProjectPlacement{ObjectMeta: meta("shop", inplace.Name)})
	local.put(&corev1.Node{ObjectMeta: meta("", "n2")})
	moved := inplace.Status{Volumes: []inplace.Volume{{Path: "/srv/data", Claim: "srv-data"}}}
	local.put(&placement.ProjectPlacement{ObjectMeta: meta("shop", inplace.Name), Status: moved})

	report := w.prepare(func(in *Input) { in.Local = local.store })
	if diff := cmp.Diff([]string{"n1", "n2"}, report.Nodes); diff != "" {
		t.Errorf("nodes (-want +got):\n%s", diff)
	}
	if p, _ := object.PlacementOf(w.store, "shop"); len(p.Status.Volumes) != 1 || !w.history().Hold.Is(release.HoldStopped) {
		t.Errorf("got the placement %+v and the hold %+v, want the newer place and a stopped project", p.Status, w.history().Hold)
	}
}

func TestPrepareFollowsLostConversion(t *testing.T) {
	const id = "pvc-uid-data"
	for _, toMirrored := range []bool{true, false} {
		w := newWorld(t)
		w.putVolume(func(pv *corev1.PersistentVolume, _ *storage.VolumeState) {
			storage.SetOwnership(pv, storage.Ownership{Generation: 1, Mirrored: !toMirrored})
		})

		assigned := &storage.VolumeAssignment{ObjectMeta: meta("", "n1"), Mirrors: map[string]storage.NodeMirror{id: {}}}
		if !toMirrored { // the former copy is still assigned
			assigned.Volumes = map[string]storage.NodeVolume{id: {Generation: 2}}
		}
		local := newWorld(t)
		for local.store.Index() <= w.store.Index() {
			local.put(assigned)
		}
		w.prepare(func(in *Input) { in.Local = local.store })

		got := storage.OwnershipOf(read[corev1.PersistentVolume](w, object.KindPersistentVolume, "", id))
		if want := (storage.Ownership{Generation: 2, Mirrored: toMirrored}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if toMirrored && read[corev1.Pod](w, object.KindPod, "shop", "db-1") != nil {
			t.Error("the Pod that mounts the directory remains")
		}
	}
}

func TestRecoveredPodCreatesNoEmptyVolume(t *testing.T) {
	w := newWorld(t)
	w.putVolume(func(pv *corev1.PersistentVolume, _ *storage.VolumeState) {
		storage.SetOwnership(pv, storage.Ownership{Generation: 1})
	})
	w.prepare()

	if volume, err := core.PodVolumeOf(read[corev1.Pod](w, object.KindPod, "shop", "db-1"), "data"); volume.New || err != nil {
		t.Errorf("got %+v, %v, want a volume that its node does not create", volume, err)
	}
}

func TestSecondRecoveryKeepsProjectStopped(t *testing.T) {
	w := newWorld(t)
	w.prepare(func(in *Input) { in.Runs = map[string]volumename.Runs{"shop": run("db", newDigest, 2, later)} })
	w.prepare(func(in *Input) { in.StateAt = later.Add(time.Hour) })

	if hold := w.history().Hold; !hold.Is(release.HoldStopped) || hold.Digest("db:1") != newDigest || hold.Release != 2 {
		t.Errorf("Hold = %+v, want that of the first recovery", hold)
	}
	if pod := read[corev1.Pod](w, object.KindPod, "shop", "db-1"); pod.DeletionTimestamp == nil {
		t.Error("the node may restart the Pod's containers")
	}
}
