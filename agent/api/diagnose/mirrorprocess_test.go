package diagnose_test

import (
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestOldMirrorProcessIsOnlyANote(t *testing.T) {
	t.Parallel()
	overview := func(version, running string) *diagnose.Overview {
		scene := newMirrorScene()
		scene.reports["n3"].OldProcess = version
		w := scene.store(t)
		for _, node := range []string{"n2", "n3"} {
			w.Put(&storage.VolumeAssignment{
				ObjectMeta: metav1.ObjectMeta{Name: node, UID: types.UID("assignment-" + node)},
				Mirrors:    map[string]storage.NodeMirror{"pvc-data": {Record: scene.state.Mirror.Record}},
			})
		}
		if running != "" {
			w.Put(&cluster.Operation{
				ObjectMeta: metav1.ObjectMeta{Name: cluster.OperationName, UID: "op"},
				Spec:       cluster.OperationSpec{Type: running},
				Status:     cluster.OperationStatus{Phase: cluster.PhaseRunning},
			})
		}
		return overviewOf(t, w)
	}

	current := overview("", "")
	if notes := strings.Join(current.Notes, "\n"); strings.Contains(notes, "mirror process") {
		t.Errorf("got the notes %q without an old process", notes)
	}

	const (
		fact   = "old mirror processes still run on n3 (v0.4.0)"
		advice = `replace them with "skein cluster upgrade --replace-mirror-processes", which restarts the Pods that use them`
	)
	for running, want := range map[string]string{
		"":                           fact + "; " + advice,
		cluster.OperationUpgrade:     fact + "; once the upgrade is final, " + advice,
		cluster.OperationReplacement: fact,
	} {
		got := overview("v0.4.0", running)
		if !slices.Contains(got.Notes, want) || len(got.Problems) != len(current.Problems) {
			t.Errorf("during %q: got notes %q and problems %v, want %q and no new problem", running, got.Notes, got.Problems, want)
		}
	}
}
