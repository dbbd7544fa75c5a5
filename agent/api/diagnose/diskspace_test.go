package diagnose_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// storeWithDisks stores the scene with disks of 100 GiB. used has their usage in GiB, by node. On
// each, the claim "data" takes 40 GiB and the deleted claim "old" takes 20 GiB.
func (s *mirrorScene) storeWithDisks(t *testing.T, used map[string]int64) *apitest.World {
	w := s.store(t)
	w.Backend.Cfg.DiskUsage = func(node string) (storage.DiskUsage, bool) {
		volumes := map[string]int64{"pvc-data": 40 << 30, "pvc-old": 20 << 30}
		return storage.DiskUsage{Size: 100 << 30, Free: (100 - used[node]) << 30, Volumes: volumes}, true
	}

	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "old", Namespace: "shop", UID: "old"}}
	old := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v-old"}.Object()
	storage.ReleaseVolume(old, s.now.Add(time.Hour))
	w.Put(old)
	return w
}

func newThinScene() *mirrorScene {
	s := newMirrorScene()
	s.state.Mirror.Thin = true
	return s
}

// problemWithID returns the zero value if there is no such problem.
func problemWithID(o *diagnose.Overview, id string) diagnose.Problem {
	for _, p := range o.Problems {
		if p.ID == id {
			return p
		}
	}
	return diagnose.Problem{}
}

func TestStatusWarnsBeforeDiskIsFull(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		node             string
		used             int64
		reserved         bool
		warning, problem string
	}{
		"room":            {node: "n2", used: 79},
		"primary's disk":  {node: "n2", used: 80, warning: "the disk of node n2 is 80% full, and its thin volumes stop growing at about 92%"},
		"mirror's disk":   {node: "n3", used: 85, problem: "the disk of node n3 is 85% full"},
		"idle mirror":     {node: "n3", used: 94, problem: "the disk of node n3 is full"},
		"no copy":         {node: "n1", used: 94},
		"reserved volume": {node: "n2", used: 94, reserved: true},
	} {
		s := newMirrorScene()
		s.state.Mirror.Thin = !tt.reserved
		o := overviewOf(t, s.storeWithDisks(t, map[string]int64{tt.node: tt.used}))

		warning := strings.Join(o.Warnings, "\n")
		problem := problemWithID(o, "node/"+tt.node+":space").Summary
		matches := func(got, want string) bool { return strings.Contains(got, want) && (want != "" || got == "") }
		if !matches(warning, tt.warning) || !matches(problem, tt.problem) {
			t.Errorf("%s: got the warning %q and the problem %q, want %q and %q", name, warning, problem, tt.warning, tt.problem)
		}
	}
}

func TestStatusOfDiskWithOnlyDeletedThinVolume(t *testing.T) {
	t.Parallel()
	s := newThinScene()
	w := s.storeWithDisks(t, map[string]int64{"n3": 93})
	v := w.Backend.VolumeOf("default", "data")
	storage.ReleaseVolume(v, s.now.Add(time.Hour))
	w.Put(v)

	got := problemWithID(overviewOf(t, w), "node/n3:space").Summary
	if want := `"skein delete pv pvc-data --force"`; !strings.Contains(got, want) {
		t.Errorf("the node has the problem %q, want it to contain %s", got, want)
	}
}

func TestStatusOfFullPrimary(t *testing.T) {
	t.Parallel()
	s := newThinScene()
	s.reports["n2"].Full = true
	s.reports["n2"].Snapshots.List = []mirrorstate.Snapshot{{ID: "1", Bytes: 30 << 30}}
	s.reports["n2"].Slowdown = storage.MirrorSlowdown{Percent: 99, PerFlush: time.Minute}
	w := s.storeWithDisks(t, map[string]int64{"n2": 92})
	o := overviewOf(t, w)

	waiting := problemWithID(o, "default/persistentvolumeclaim/data:space")
	if !strings.Contains(waiting.Summary, "its writes wait, because the disk of node n2 is full") || waiting.Cause != "node/n2:space" {
		t.Errorf("the claim has the problem %+v, want waiting writes that the disk explains", waiting)
	}
	if len(o.Warnings) > 0 {
		t.Errorf("got the warnings %q, want none about slow writes", o.Warnings)
	}

	disk := problemWithID(o, "node/n2:space").Summary
	for _, want := range []string{
		"the disk of node n2 is full",
		"the largest users are persistentvolumeclaim default/data (40Gi), the snapshots of persistentvolumeclaim default/data (30Gi), " +
			"the deleted persistentvolumeclaim shop/old (20Gi);",
		`"skein volume snapshot data --delete NAME -n default"`,
		"deleting a volume or a snapshot is permanent",
		`"skein delete pv pvc-old --force"`,
		`"skein image prune"`,
		"scale its workload to zero, which discards the waiting writes",
	} {
		if !strings.Contains(disk, want) {
			t.Errorf("the node has the problem %q, want it to contain %q", disk, want)
		}
	}

	text, err := w.Explain("pvc", "data")
	if err != nil || !strings.Contains(text, "The volume has no room") || strings.Contains(text, "shop") {
		t.Errorf("explain returned %v; want the cause, and no claim of another namespace:\n%s", err, text)
	}
}

func TestStatusOfExhaustedVolume(t *testing.T) {
	t.Parallel()
	s := newThinScene()
	s.reports["n2"].Exhausted = true
	o := overviewOf(t, s.storeWithDisks(t, map[string]int64{"n2": 92}))

	got := problemWithID(o, "default/persistentvolumeclaim/data:space")
	if !strings.Contains(got.Summary, "No space left on device") || !strings.Contains(problemWithID(o, got.Cause).Summary, "n2 is full") {
		t.Errorf("got the problems %+v, want failing writes that the disk explains", o.Problems)
	}
}

func TestStatusExplainsHowToDeleteFiles(t *testing.T) {
	t.Parallel()
	const advice = `run "skein scale statefulset/db --replicas 0 -n default", which discards the waiting writes, ` +
		`then run "skein scale statefulset/db --replicas 3 -n default" and delete files`

	for name, tt := range map[string]struct {
		fullNode  string
		snapshots int64
		want      bool
	}{
		"full primary":         {fullNode: "n2", want: true},
		"full mirror":          {fullNode: "n3"},
		"snapshots are larger": {fullNode: "n2", snapshots: 41 << 30},
	} {
		set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "set"}}
		set.Spec.Replicas = new(int32(3))

		s := newThinScene()
		s.pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}
		s.reports[tt.fullNode].Full = true
		s.reports[tt.fullNode].Snapshots.List = []mirrorstate.Snapshot{{ID: "1", Bytes: tt.snapshots}}
		w := s.storeWithDisks(t, map[string]int64{tt.fullNode: 93})
		w.Put(set)

		got := problemWithID(overviewOf(t, w), "node/"+tt.fullNode+":space").Summary
		if got == "" || strings.Contains(got, advice) != tt.want {
			t.Errorf("%s: the node has the problem %q, want the advice: %t", name, got, tt.want)
		}
	}
}

func TestStatusOfFullMirror(t *testing.T) {
	t.Parallel()
	s := newThinScene()
	s.fallBehind()
	s.reports["n3"].Full = true
	s.reports["n3"].ResyncPaused = true
	s.reports["n2"].Mirrors = []mirrorstate.Mirror{{Node: "n3", Remaining: 60, Total: 100}}

	// The cause does not depend on a measurement of the disk.
	got := problemWithID(overviewOf(t, s.store(t)), "default/persistentvolumeclaim/data:mirror")
	if !strings.HasSuffix(got.Summary, "has only one current copy: the disk of node n3 is full") || got.Cause != "node/n3:space" || got.Transient {
		t.Errorf("the claim has the problem %+v, want a lasting one that the disk of n3 explains", got)
	}
}

func TestThinVolumeWithoutMirrorDoesNotNameItsDeviceSize(t *testing.T) {
	t.Parallel()
	s := newThinScene()
	s.state.Mirror.Members = s.state.Mirror.Members[:1]

	got := problemWithID(overviewOf(t, s.store(t)), "default/persistentvolumeclaim/data:mirror")
	if want := "no other node has room for a mirror of its data"; !strings.Contains(got.Summary, want) {
		t.Errorf("the claim has the problem %q, want %q", got.Summary, want)
	}
}

func TestStatusSuggestsRemovingPreviewsBeforeProductionsData(t *testing.T) {
	t.Parallel()
	s := newThinScene()
	s.reports["n2"].Snapshots.List = []mirrorstate.Snapshot{{ID: "1", Bytes: 20 << 30}}
	w := s.storeWithDisks(t, map[string]int64{"n2": 86})

	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "old", Namespace: "shop-pr1", UID: "old"}}
	w.Put(storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v-old"}.Object())
	w.Put(&cluster.ProjectCopy{ObjectMeta: metav1.ObjectMeta{Name: "shop-pr1", UID: "copy"}, Source: "shop"})

	got := problemWithID(overviewOf(t, w), "node/n2:space").Summary
	if !strings.Contains(got, `"skein down --volumes -p shop-pr1"`) || strings.Contains(got, "volume snapshot") {
		t.Errorf("the node has the problem %q, want only the preview's command", got)
	}
}

func TestStatusDoesNotCallReplacedDataDeleted(t *testing.T) {
	t.Parallel()
	s := newThinScene()
	w := s.storeWithDisks(t, map[string]int64{"n3": 93})
	v := w.Backend.VolumeOf("default", "data")
	storage.ReleaseVolume(v, s.now.Add(time.Hour))
	storage.SetReplaced(v, true)
	w.Put(v)

	got := problemWithID(overviewOf(t, w), "node/n3:space").Summary
	if want := "the replaced data of persistentvolumeclaim default/data"; !strings.Contains(got, want) {
		t.Errorf("the node has the problem %q, want %q", got, want)
	}
}
