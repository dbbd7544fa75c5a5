package diagnose_test

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestStatusAfterRecovery(t *testing.T) {
	t.Parallel()
	const force = `run "skein volume failover data -n default --node-is-off --force" to continue with the copy on `
	for name, tt := range map[string]struct {
		wait          storage.UnconfirmedMirror
		lost, removed string
		want, absent  string
	}{
		"mirror is lost": {
			wait: storage.UnconfirmedMirror{Nodes: []string{"n3"}, To: "n2"}, lost: "n3",
			want: "bring back node n3 to lose nothing, or " + force + "n2", absent: "automatically",
		},
		"primary is lost": {
			wait: storage.UnconfirmedMirror{Nodes: []string{"n2"}, To: "n3"}, lost: "n2",
			want: "bring back node n2 to lose nothing, or " + force + "n3", absent: "automatically",
		},
		"mirror was removed": {
			wait: storage.UnconfirmedMirror{Nodes: []string{"n3"}, To: "n2"}, removed: "n3",
			want: force + "n2", absent: "bring back",
		},
		"no usable copy": {
			wait: storage.UnconfirmedMirror{Nodes: []string{"n2"}, Problem: "no running node has a usable copy"}, lost: "n2",
			want: "because no running node has a usable copy", absent: "--force",
		},
		"reports are pending": {
			wait: storage.UnconfirmedMirror{Nodes: []string{"n2", "n3"}}, lost: "n2",
			want: "waiting for node n2 and n3", absent: "--force",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newMirrorScene()
			s.state.Unconfirmed = &tt.wait
			s.lost[tt.lost] = true
			s.nodes = slices.DeleteFunc(s.nodes, func(node string) bool { return node == tt.removed })
			w := s.store(t)

			ctx := backend.WithCaller(t.Context(), backend.RootCaller("n1", backend.RoleAdmin))
			scoped, err := w.Server.Diagnoser.NamespaceOverview(ctx, []string{"default"})
			if err != nil {
				t.Fatal(err)
			}
			for scope, o := range map[string]*diagnose.Overview{"cluster": overviewOf(t, w), "namespace": scoped} {
				var got string
				for _, p := range o.Problems {
					if p.Object == "persistentvolumeclaim/data" {
						got += p.Summary
					}
				}
				if strings.Count(got, tt.want) != 1 || strings.Contains(got, tt.absent) {
					t.Errorf("status of the %s: got %q, want %q once and no %q", scope, got, tt.want, tt.absent)
				}
			}

			text, err := w.Explain("pvc", "data")
			text = strings.Join(strings.Fields(text), " ")
			if err != nil || !strings.Contains(text, tt.want) {
				t.Errorf("explain returned %v and %q, want %q", err, text, tt.want)
			}
		})
	}
}

func TestFrozenPodIsExplained(t *testing.T) {
	t.Parallel()
	const message = "the Pod is frozen because its lease has expired"
	s := newMirrorScene()
	s.pod.Spec.NodeName = "n2"
	s.pod.Spec.Containers = []corev1.Container{{Name: "c"}}
	s.pod.Status = corev1.PodStatus{
		Phase: corev1.PodRunning, Reason: core.ReasonFrozen, Message: message,
		Conditions:        []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: core.ReasonFrozen, Message: message}},
		ContainerStatuses: []corev1.ContainerStatus{{Name: "c", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
	}
	w := s.store(t)
	w.Backend.Cfg.Name = s.pod.Spec.NodeName // explain asks that node for the Pod's record

	if got := overviewOf(t, w).Text(); !strings.Contains(got, message) {
		t.Errorf("status lacks %q:\n%s", message, got)
	}
	if got, err := w.Explain("pod", "db"); err != nil || !strings.Contains(got, message) {
		t.Errorf("explain returned %v, and lacks %q:\n%s", err, message, got)
	}
}
