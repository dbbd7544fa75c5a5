package clusterbackups_test

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// linkShop links the namespace shop with Docker on the node "server".
func (w *world) linkShop(phase dockerproject.Phase) {
	w.Put(&cluster.DockerProject{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: cluster.DockerProjectName, UID: "record"},
		Revision:   7, Spec: dockerproject.Spec{Phase: phase, Node: "server", Name: "my_shop", EngineRoot: "/var/lib/docker"},
	})
}

func (w *world) linkOf(namespace string) *dockerproject.Project {
	w.T.Helper()
	p, err := object.DockerProjectOf(w.Consensus.Store(), namespace)
	if err != nil {
		w.T.Fatal(err)
	}
	return p
}

func TestRestoredProjectIsGuardedBeforeItStarts(t *testing.T) {
	for name, tt := range map[string]struct {
		phase   dockerproject.Phase
		join    string // a node besides n1
		node    string // of the restored record
		warning string
	}{
		"same server":       {dockerproject.Moved, "server", "server", "node server stops any of its containers"},
		"a replacement":     {dockerproject.Moved, "", "n1", "node n1 stops any of its containers"},
		"other servers":     {dockerproject.Moved, "n2", "server", "node server, which is not in this cluster"},
		"during a move out": {dockerproject.OutStarting, "server", "server", "Docker may have newer data"},
	} {
		t.Run(name, func(t *testing.T) {
			old := startShop(t)
			old.linkShop(tt.phase)
			b := old.mustExport("shop")
			w := start(t)
			if tt.join != "" {
				w.addNode(tt.join)
			}

			warnings := fmt.Sprint(w.mustRestore(b, &request{Phase: plan}).GetWarnings())
			if !strings.Contains(warnings, tt.warning) || w.linkOf("shop") != nil {
				t.Errorf("the plan warns %s, and has stored %+v; want %q and no record", warnings, w.linkOf("shop"), tt.warning)
			}

			w.mustRestore(b, &request{Phase: prepare})
			if p := w.linkOf("shop"); p == nil || p.Phase != dockerproject.Moved || p.Name != "my_shop" || p.Node != tt.node {
				t.Errorf("before the workloads, the record is %+v", p)
			}
		})
	}
}

func TestRestoreDoesNotTakeAProjectThatDockerHad(t *testing.T) {
	t.Parallel()
	old := start(t)
	old.MustApply(`{apiVersion: v1, kind: Namespace, metadata: {name: shop}}`)
	old.linkShop(dockerproject.Returned)
	b := old.mustExport("")

	w := start(t)
	warnings := fmt.Sprint(w.mustRestore(b, &request{Phase: prepare}).GetWarnings())
	if p := w.linkOf("shop"); p != nil || !strings.Contains(warnings, "may be outdated") {
		t.Errorf("the record is %+v, and the warnings are %s", p, warnings)
	}
}

func TestCopyIsNotLinkedWithDocker(t *testing.T) {
	w := startShop(t)
	w.linkShop(dockerproject.Moved)
	b := w.mustExport("")
	w.linkShop(dockerproject.Returned)

	w.mustRestore(b, &request{Phase: prepare, Namespace: "shop", Into: "copy"})
	if p := w.linkOf("copy"); p != nil {
		t.Errorf("the copy has the record %+v", p)
	}
}

func TestRestoreLeavesDockersProjectAlone(t *testing.T) {
	for phase, reason := range map[dockerproject.Phase]string{
		dockerproject.Returned: "belongs to Docker", dockerproject.OutWriting: "has not finished",
	} {
		t.Run(string(phase), func(t *testing.T) {
			w := startShop(t)
			w.linkShop(dockerproject.Moved)
			b := w.mustExport("")
			w.linkShop(phase)

			_, err := w.restore(b, &request{Phase: plan, Namespace: "shop", Replace: true})
			if err == nil || !strings.Contains(err.Error(), reason) {
				t.Errorf("the restore of the namespace returned %v, want %q", err, reason)
			}

			out := w.mustRestore(b, &request{Phase: prepare, Replace: true})
			if len(out.GetGroups()) > 0 || !strings.Contains(fmt.Sprint(out.GetWarnings()), "namespace shop is not restored") {
				t.Errorf("the restore of the cluster replaces %v, and warns %q", out.GetGroups(), out.GetWarnings())
			}
			if got := w.linkOf("shop").Phase; got != phase {
				t.Errorf("the phase has changed to %s", got)
			}
		})
	}
}
