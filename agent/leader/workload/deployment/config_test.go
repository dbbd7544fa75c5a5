package deployment_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/consensus/state"
)

// setMode writes the ConfigMap "app", which has one key.
func setMode(w *leadertest.World, mode string) {
	w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "app", Namespace: "default", UID: "cm-app"}, Data: map[string]string{"mode": mode}})
}

// setPassword writes the Secret "db", sealing it with a new nonce.
func setPassword(w *leadertest.World, value string) {
	w.T.Helper()
	s, err := object.SealSecret(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: types.UID("secret-" + value)},
		Type:       corev1.SecretTypeOpaque, Data: map[string][]byte{"password": []byte(value)},
	}, nil, leadertest.Sealer{})
	if err != nil {
		w.T.Fatal(err)
	}
	w.Put(s)
}

// withConfig makes a Deployment's Pods use the ConfigMap "app", the Secret "db" and an optional
// ConfigMap.
func withConfig(d *appsv1.Deployment) {
	optional := true
	spec := &d.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "conf", VolumeSource: corev1.VolumeSource{
		ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "app"}},
	}}}
	spec.Containers[0].EnvFrom = []corev1.EnvFromSource{
		{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "db"}}},
		{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "more"}, Optional: &optional}},
	}
}

// configSeen summarizes the config that the Pods read. For example, "fast/secret1 2" means that two
// Pods read the mode "fast" and the password "secret1".
func configSeen(w *leadertest.World) string {
	w.T.Helper()
	got := map[string]int{}
	for _, p := range w.Pods() {
		if p.DeletionTimestamp != nil {
			continue
		}
		mode := "none"
		password := "none"
		if row, ok := w.Store.Get(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: p.Spec.Volumes[0].ConfigMap.Name}); ok {
			mode = leadertest.Decode[corev1.ConfigMap](w, row).Data["mode"]
		}
		if row, ok := w.Store.Get(state.Key{Kind: object.KindSecret, Namespace: "default", Name: p.Spec.Containers[0].EnvFrom[0].SecretRef.Name}); ok {
			s, err := object.OpenSecret(row, leadertest.Sealer{})
			if err != nil {
				w.T.Fatal(err)
			}
			password = string(s.Data["password"])
		}
		got[mode+"/"+password]++
	}
	var out []string
	for _, key := range slices.Sorted(maps.Keys(got)) {
		out = append(out, fmt.Sprintf("%s %d", key, got[key]))
	}
	return strings.Join(out, ", ")
}

func wantSeen(w *leadertest.World, when, want string) {
	w.T.Helper()
	if got := configSeen(w); got != want {
		w.T.Errorf("%s: Pods read %q, want %q", when, got, want)
	}
}

func wantRevisions(w *leadertest.World, when string, want int) {
	w.T.Helper()
	if got := w.Count(object.KindRevision); got != want {
		w.T.Errorf("%s: got %d revisions, want %d", when, got, want)
	}
}

func TestConfigChangeCreatesRevision(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setMode(w, "slow")
		setPassword(w, "one")
		w.Deploy("web", 3, "web:v1", withConfig)
		w.Settle()
		w.WantComplete("web", 3)
		wantSeen(w, "initially", "slow/one 3")
		w.EnforceBounds(4, 3)
		setMode(w, "fast")
		w.Settle()
		w.Settle()
		wantSeen(w, "after changing the ConfigMap", "fast/one 3")
		setPassword(w, "two")
		w.Settle()
		w.Settle()
		wantSeen(w, "after changing the Secret", "fast/two 3")
		wantRevisions(w, "after two changes", 3)
		w.WantComplete("web", 3)
		setMode(w, "slow")
		setPassword(w, "one")
		w.Settle()
		w.Settle()
		wantSeen(w, "after reverting both", "slow/one 3")
		w.WantComplete("web", 3)
	})
}

func TestUnchangedConfigStartsNoRollout(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setMode(w, "slow")
		setPassword(w, "one")
		w.Deploy("web", 2, "web:v1", withConfig)
		w.Settle()
		before := w.Pods()
		w.Delete(state.Key{Kind: object.KindSecret, Namespace: "default", Name: "db"})
		setPassword(w, "one") // sealed with another nonce
		setMode(w, "slow")
		w.Settle()
		wantRevisions(w, "after writing the same contents", 1)
		for i, p := range w.Pods() {
			if p.UID != before[i].UID {
				t.Errorf("pod %s was replaced by %s", before[i].Name, p.Name)
			}
		}
	})
}

func TestPodsSurviveConfigMapDeletion(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setMode(w, "slow")
		setPassword(w, "one")
		w.Deploy("web", 2, "web:v1", withConfig)
		w.Settle()
		w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
		w.Settle()
		w.Deploy("web", 4, "web:v1", withConfig)
		w.Settle()
		wantSeen(w, "scaled without the ConfigMap", "slow/one 4")
		w.WantComplete("web", 4)
		w.Deploy("web", 3, "web:v2", withConfig)
		w.Settle()
		wantSeen(w, "with a new template", "slow/one 3")
		wantRevisions(w, "while the ConfigMap is missing", 1)
		d := w.Deployment("web")
		if !slices.ContainsFunc(d.Status.Conditions, func(c appsv1.DeploymentCondition) bool {
			return c.Type == object.ConfigMissing && strings.Contains(c.Message, `ConfigMap "app" is missing`)
		}) {
			t.Errorf("conditions = %v, want one that names the ConfigMap", d.Status.Conditions)
		}
		if d.Status.UpdatedReplicas != 0 {
			t.Errorf("updated replicas = %d, want 0", d.Status.UpdatedReplicas)
		}
		setMode(w, "fast")
		w.Settle()
		w.Settle()
		wantSeen(w, "after recreating the ConfigMap", "fast/one 3")
		w.WantComplete("web", 3)
		if c := apps.Condition(w.Deployment("web"), object.ConfigMissing); c.Type != "" {
			t.Errorf("condition %v was not removed", c)
		}
	})
}

func TestDeploymentWaitsForConfigMap(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setPassword(w, "one")
		w.Deploy("web", 2, "web:v1", withConfig)
		w.Settle()
		if got := len(w.Pods()) + w.Count(object.KindRevision); got != 0 {
			t.Errorf("got %d Pods and revisions without the ConfigMap, want 0", got)
		}
		if got := w.Events("web"); got["ConfigMissing"] != 1 {
			t.Errorf("events = %v, want one ConfigMissing", got)
		}
		setMode(w, "slow")
		w.Settle()
		w.WantComplete("web", 2)
	})
}

func TestCopiesAreDeletedWithRevision(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setPassword(w, "one")
		for _, mode := range []string{"a", "b", "c", "d", "e"} {
			setMode(w, mode)
			w.Deploy("web", 1, "web:v1", withConfig, func(d *appsv1.Deployment) {
				keep := int32(1)
				d.Spec.RevisionHistoryLimit = &keep
			})
			w.Settle()
			w.Settle()
		}
		wantRevisions(w, "with a history limit of 1", 2)
		if maps, secrets := w.Count(object.KindConfigMap), w.Count(object.KindSecret); maps != 3 || secrets != 3 {
			t.Errorf("got %d ConfigMaps and %d Secrets, want 3 of each (the original and one per revision)", maps, secrets)
		}
		w.Delete(leadertest.DeploymentKey("web"))
		w.Settle()
		w.Settle()
		if maps, secrets := w.Count(object.KindConfigMap), w.Count(object.KindSecret); maps != 1 || secrets != 1 {
			t.Errorf("got %d ConfigMaps and %d Secrets after deleting the Deployment, want 1 of each", maps, secrets)
		}
	})
}

func TestLiveConfigCreatesNoRevision(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setMode(w, "slow")
		setPassword(w, "one")
		live := func(d *appsv1.Deployment) {
			d.Annotations = map[string]string{object.AnnotationConfig: object.ConfigLive}
		}
		w.Deploy("web", 2, "web:v1", withConfig, live)
		w.Settle()
		setMode(w, "fast")
		w.Settle()
		wantRevisions(w, "after a change", 1)
		wantSeen(w, "after a change", "fast/one 2")
		if got := w.Count(object.KindConfigMap); got != 1 {
			t.Errorf("got %d ConfigMaps, want 1 (no copy)", got)
		}
	})
}

// A bad ConfigMap is rolled back like a bad image. The Pods get the previous contents, but the
// ConfigMap itself is not modified.
func TestBadConfigMapIsRolledBack(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setMode(w, "good")
		setPassword(w, "one")
		w.Deploy("web", 3, "web:v1", withConfig, leadertest.Rolling(1, 0))
		w.Settle()
		wantSeen(w, "initially", "good/one 3")
		before := w.PodUIDs()
		setMode(w, "bad")
		w.Sleep(50 * time.Millisecond)
		affected := 0
		for _, p := range w.Pods() {
			if before[p.UID] {
				continue
			}
			affected++
			status := leadertest.CrashLoopStatus(2)
			p.Status.Phase = corev1.PodRunning
			p.Status.ContainerStatuses = []corev1.ContainerStatus{status}
			w.Put(p)
		}
		if affected != 1 {
			t.Fatalf("%d Pods read the bad config, want 1", affected)
		}
		w.Settle()
		w.Settle()
		wantSeen(w, "after it failed", "good/one 3")
		w.WantProgress("after it failed", object.ReasonRolledBack, "revision 2 was rolled back to revision 1")
		setMode(w, "better")
		w.Settle()
		w.Settle()
		wantSeen(w, "with a fixed config", "better/one 3")
		w.WantComplete("web", 3)
	})
}
