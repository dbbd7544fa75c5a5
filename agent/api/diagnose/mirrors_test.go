package diagnose_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A mirrorScene has three ready nodes, and a Pod whose claim "data" has its primary on n2 and its
// mirror on n3. A test changes the scene before it is stored.
type mirrorScene struct {
	now       time.Time
	lost      map[string]bool
	nodes     []string
	state     storage.VolumeState
	reports   map[string]*storage.MirrorCopy // by node
	pod       *corev1.Pod
	second    bool // the Pod also uses the claim "logs"
	directory bool // that claim is not mirrored

	deviceSize int64 // of a volume that is mirrored by default
}

var staleSince = time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)

func newMirrorScene() *mirrorScene {
	record := mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: "n2"}, mirrorstate.Member{Image: "b", Node: "n3"})
	now := time.Now().Truncate(time.Second)
	return &mirrorScene{
		now: now, lost: map[string]bool{}, nodes: []string{"n1", "n2", "n3"}, state: storage.VolumeState{Mirror: &storage.MirrorState{Record: record}},
		reports: map[string]*storage.MirrorCopy{"n2": {Image: "a"}, "n3": {Image: "b"}},
		pod:     &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "p", CreationTimestamp: metav1.NewTime(now)}},
	}
}

func (s *mirrorScene) fallBehind() {
	s.state.Mirror.Members[1].InSync = false
	s.state.Mirror.StaleSince = map[string]time.Time{"n3": staleSince}
}

func (s *mirrorScene) keepApart() {
	terms := []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelHostname}}
	s.pod.Spec.Affinity = &corev1.Affinity{
		PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: terms},
	}
	s.state.FailoverProblem = "every other node has such a Pod"
}

func (s *mirrorScene) store(t *testing.T) *apitest.World {
	w := apitest.Start(t)
	w.Backend.Cfg.MirrorReports = func(node, _ string) (storage.MirrorCopy, bool) { return *s.reports[node], true }
	for _, name := range s.nodes {
		ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
		if s.lost[name] {
			ready.Status = corev1.ConditionUnknown
			ready.Reason = object.ReasonNodeLost
		}
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}}})
	}
	names := []string{"data"}
	if s.second {
		names = append(names, "logs")
		s.state.Group = []string{"pvc-data", "pvc-logs"}
	}
	for _, name := range names {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
		v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v-" + name}.Object()
		recorded := s.state
		mirrored := name == "data" || !s.directory
		thin := mirrored && s.state.Mirror != nil && s.state.Mirror.Thin
		storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: mirrored, Thin: thin, DeviceSize: s.deviceSize})
		storage.BindClaim(claim, v)
		recorded.Name = v.Name
		recorded.UID = "s-" + v.UID
		recorded.VolumeUID = v.UID
		if !mirrored {
			recorded.Mirror = nil
			recorded.Replicas = []storage.VolumeReplica{{Node: "n3", At: s.now}}
		}
		w.Put(v)
		w.Put(claim)
		w.Put(&recorded)
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		s.pod.Spec.Volumes = append(s.pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	w.Put(s.pod)
	return w
}

func overviewOf(t *testing.T, w *apitest.World) *diagnose.Overview {
	t.Helper()
	o, err := w.Server.Diagnoser.Overview(backend.WithCaller(t.Context(), backend.RootCaller("n1", backend.RoleAdmin)))
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestMirroredVolumeStatus(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change               func(*mirrorScene)
		problem, note, cause string
	}{
		"in sync": {change: func(*mirrorScene) {}},
		"mirror is lost": {
			change:  func(s *mirrorScene) { s.fallBehind(); s.lost["n3"] = true },
			problem: "has only one current copy: node n3 is down", cause: "node/n3:down",
		},
		"resync": {
			change: func(s *mirrorScene) {
				s.fallBehind()
				s.reports["n2"].Mirrors = []mirrorstate.Mirror{{Node: "n3", Remaining: 60, Total: 100}}
			},
			problem: "the copy on node n3 is resyncing (40%)",
		},
		"mirror lacks a module": {
			change: func(s *mirrorScene) {
				s.reports["n3"].Failed = true
				s.reports["n3"].Problem = "no fuse"
			},
			problem: "the copy on node n3 has failed: no fuse",
		},
		"primary lacks a module": {
			change: func(s *mirrorScene) {
				s.reports["n2"].Failed = true
				s.reports["n2"].Problem = "no loop"
			},
			problem: "is unavailable on node n2: no loop",
		},
		"no room": {
			change:  func(s *mirrorScene) { s.state.Mirror.Members = s.state.Mirror.Members[:1] },
			problem: "no other node has 1",
		},
		"two nodes": {
			change: func(s *mirrorScene) {
				s.state.Mirror.Members = s.state.Mirror.Members[:1]
				s.nodes = s.nodes[:2]
			},
		},
		"only a stale copy": {
			change:  func(s *mirrorScene) { s.fallBehind(); s.lost["n2"] = true },
			problem: `bring back node n2 to lose nothing, or run "skein volume failover data -n default --node-is-off --force" to continue with the copy on n3 and lose the writes after 2026-03-04 05:06:07 UTC`,
			cause:   "node/n2:down",
		},
		"only a partial copy": {
			change: func(s *mirrorScene) {
				s.fallBehind()
				s.lost["n2"] = true
				s.reports["n3"].Partial = true
			},
			problem: `bring back node n2, or run "skein volume restore`, cause: "node/n2:down",
		},
		"primary is lost": {
			change:  func(s *mirrorScene) { s.lost["n2"] = true },
			problem: "the mirror on n3 is in sync, and the volume fails over automatically", cause: "node/n2:down",
		},
		"node selector": {
			change:  func(s *mirrorScene) { s.state.FailoverProblem = "no other node matches" },
			problem: "cannot fail over automatically: no other node matches",
		},
		"anti-affinity": {
			change:  (*mirrorScene).keepApart,
			problem: "cannot fail over automatically: every other node has such a Pod",
		},
		"anti-affinity of a Pod whose volume is mirrored by default": {
			change: func(s *mirrorScene) {
				s.keepApart()
				s.deviceSize = 1 << 30
			},
			note: "cannot fail over automatically: every other node has such a Pod",
		},
		"pinned Pod whose volume is mirrored by default": {
			change: func(s *mirrorScene) {
				s.pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n2"}
				s.state.FailoverProblem = "no other node matches"
				s.deviceSize = 1 << 30
			},
			note: "cannot fail over automatically: no other node matches",
		},
		"path in place": {
			change: func(s *mirrorScene) {
				mounts := inplace.Mounts{Paths: map[string]string{"data": "/srv/converted", "conf": "/srv/db.conf"}}
				s.pod.Annotations = map[string]string{inplace.Annotation: mounts.String()}
				s.pod.Spec.Volumes = []corev1.Volume{{Name: "conf", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/db.conf"}}}}
				s.pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n2"}
				s.state.FailoverProblem = storage.ProblemNoMatch
				s.deviceSize = 1 << 30
			},
			note: "cannot fail over automatically: its Pods also mount /srv/db.conf, which is only on node n2",
		},
		"directory": {
			change: func(s *mirrorScene) {
				s.second = true
				s.directory = true
			},
			problem: `persistentvolumeclaim/logs, which is not mirrored; run "skein volume mirror logs`,
		},
		"host path": {
			change: func(s *mirrorScene) {
				s.pod.Spec.Volumes = []corev1.Volume{{Name: "h", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}}}
				s.pod.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "h"}}}}
			},
			note: "the host path /srv, which stays on node n2",
		},
		"failed resize on a node of release 0.4.0": {
			change: func(s *mirrorScene) {
				s.reports["n2"].Epoch = 1
				s.reports["n2"].Problem = "resize: operation not permitted"
				s.pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
			},
			problem: "has a problem on node n2: resize",
		},
		"restored primary": {
			change: func(s *mirrorScene) {
				s.reports["n2"].Restored = true
				s.lost["n3"] = true
			},
			problem: `its disk was restored to an earlier state; bring back node n3 to lose nothing, or run "skein volume failover data -n default --node-is-off --force"`,
		},
		"restored primary without a current mirror": {
			change: func(s *mirrorScene) {
				s.reports["n2"].Restored = true
				s.fallBehind()
			},
			problem: `no other copy has all writes; run "skein volume failover data -n default --node-is-off --force"`,
		},
		"restored mirror": {
			change:  func(s *mirrorScene) { s.reports["n3"].Restored = true },
			problem: "has only one current copy: the disk of node n3 was restored to an earlier state",
		},
		"only a restored mirror": {
			change: func(s *mirrorScene) {
				s.reports["n3"].Restored = true
				s.lost["n2"] = true
			},
			problem: "continue with the copy on n3 and lose an unknown number of writes", cause: "node/n2:down",
		},
		"scrub without room": {
			change: func(s *mirrorScene) {
				s.reports["n2"].Mirrors = []mirrorstate.Mirror{{Node: "n3", Differences: mirrorstate.Differences{Unrepaired: 4096, Problem: "no room"}}}
			},
			problem: "the scrub does not overwrite them: no room",
		},
		"scrub": {
			change: func(s *mirrorScene) { s.reports["n2"].Mirrors = []mirrorstate.Mirror{{Node: "n3", Repaired: 4096}} },
			note:   "a scrub found 4",
		},
	} {
		s := newMirrorScene()
		tt.change(s)
		w := s.store(t)
		o := overviewOf(t, w)
		var problem, cause string
		for _, p := range o.Problems {
			if p.Object == "persistentvolumeclaim/data" {
				problem += p.Summary
				cause = p.Cause
			}
		}
		matches := func(got, want string) bool { return strings.Contains(got, want) && (want != "" || got == "") }
		if note := strings.Join(o.Notes, "\n"); !matches(problem, tt.problem) || !matches(note, tt.note) || cause != tt.cause {
			t.Errorf("%s: got problem %q, note %q and cause %q; want %q, %q and %q", name, problem, note, cause, tt.problem, tt.note, tt.cause)
		}

		kind := "The volume is mirrored"
		if len(s.nodes) < storage.MinMirrorNodes {
			kind = "The volume has one copy"
		}
		if text, err := w.Explain("pvc", "data"); err != nil || !strings.Contains(text, kind) || strings.Contains(text, "replica") {
			t.Errorf("%s: explain returned %v:\n%s", name, err, text)
		}
	}
}

func TestOnlyEditorsSeeScrubbedFiles(t *testing.T) {
	t.Parallel()
	s := newMirrorScene()
	differences := mirrorstate.Differences{Files: []string{"payroll\x1b.csv"}, Unrepaired: 4096, Problem: "no room"}
	s.reports["n2"].Mirrors = []mirrorstate.Mirror{{Node: "n3", Repaired: 4096, Differences: differences}}
	w := s.store(t)

	for role, want := range map[backend.Role]bool{backend.RoleView: false, backend.RoleEdit: true} {
		o, err := w.Server.Diagnoser.Overview(backend.WithCaller(t.Context(), backend.RootCaller("n1", role)))
		if err != nil {
			t.Fatal(err)
		}

		notes := strings.Join(o.Notes, "\n")
		if strings.Contains(notes, `"payroll\x1b.csv"`) != want || !strings.Contains(notes, "a scrub found") {
			t.Errorf("role %s: got the notes %q; want the quoted file name: %v", role, notes, want)
		}
		for _, p := range o.Problems {
			if strings.Contains(p.Summary, "payroll") {
				t.Errorf("role %s: notifications would contain the file name: %s", role, p.Summary)
			}
		}
	}
}

func TestSlowMirrorStatus(t *testing.T) {
	t.Parallel()
	const slowed = "is slowed down by its mirror on node n3: in the last minute, writes waited for the mirror 80% of the time"
	for name, tt := range map[string]struct {
		slowdown         storage.MirrorSlowdown
		dropped          bool
		problem, warning string
	}{
		"slow":              {slowdown: storage.MirrorSlowdown{Node: "n3", PerFlush: 30 * time.Millisecond}, problem: slowed},
		"far away":          {slowdown: storage.MirrorSlowdown{Node: "n3", PerFlush: 5 * time.Millisecond}, warning: slowed},
		"busy but fast":     {slowdown: storage.MirrorSlowdown{Node: "n3", PerFlush: time.Millisecond}},
		"bulk load":         {slowdown: storage.MirrorSlowdown{Node: "n3", PerFlush: time.Second, BytesPerSecond: 100 << 20}, warning: slowed},
		"no longer in sync": {slowdown: storage.MirrorSlowdown{Node: "n3", PerFlush: 30 * time.Millisecond}, dropped: true},
		"process of v0.4.0": {slowdown: storage.MirrorSlowdown{PerFlush: 30 * time.Millisecond}, warning: "flushes took 80% of the time, or 30.0 ms each"},
	} {
		s := newMirrorScene()
		tt.slowdown.Percent = 80
		s.reports["n2"].Slowdown = tt.slowdown
		if tt.dropped {
			s.fallBehind()
		}

		o := overviewOf(t, s.store(t))
		var problem string
		for _, p := range o.Problems {
			if p.ID == "default/persistentvolumeclaim/data:slow" {
				problem = p.Summary
			}
		}
		matches := func(got, want string) bool { return strings.Contains(got, want) && (want != "" || got == "") }
		if warning := strings.Join(o.Warnings, "\n"); !matches(problem, tt.problem) || !matches(warning, tt.warning) {
			t.Errorf("%s: got problem %q and warning %q, want %q and %q", name, problem, warning, tt.problem, tt.warning)
		}
	}
}

func TestMirrorFailoverNotice(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		age           time.Duration
		ready, forced bool
		want          string // in the only notice
	}{
		"starting":  {age: 5 * time.Second},
		"ready":     {age: 5 * time.Second, ready: true, want: "default/data, default/logs failed over from n3 to n2; this happened at "},
		"duration":  {age: 5 * time.Second, ready: true, want: "the Pods were ready within 3s; no flushed write was lost"},
		"not ready": {age: 2 * time.Minute, want: "the Pods are not ready; no flushed write was lost"},
		"forced":    {age: 5 * time.Second, ready: true, forced: true, want: "the writes after 2026-03-04 05:06:07 UTC were lost"},
		"old":       {age: time.Hour, ready: true},
	} {
		s := newMirrorScene()
		at := s.now.Add(-tt.age)
		s.second = !tt.forced
		s.pod.CreationTimestamp = metav1.NewTime(at)
		s.state.Mirror.Failover = &storage.MirrorFailover{From: "n3", To: "n2", Cause: "node n3 is lost", At: at, Forced: tt.forced, LostAfter: staleSince}
		if tt.ready {
			s.pod.Status.Phase = corev1.PodRunning
			s.pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(at.Add(2 * time.Second))}}
		}
		o := overviewOf(t, s.store(t))
		if len(o.Notes) != 1 || len(o.Notices) != min(1, len(tt.want)) || tt.want != "" && !strings.Contains(o.Notices[0].Summary, tt.want) {
			t.Errorf("%s: got notes %q and notices %+v, want one note and the notice %q", name, o.Notes, o.Notices, tt.want)
		}
	}
}
