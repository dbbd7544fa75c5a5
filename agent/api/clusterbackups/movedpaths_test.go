package clusterbackups_test

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// placeShop places the namespace shop on n1, with /srv/shop/data in a claim unless that is "".
func (w *world) placeShop(claim string) {
	const path = "/srv/shop/data"
	p := &placement.ProjectPlacement{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: inplace.Name, UID: "placement"},
		Spec:       inplace.Spec{Node: "n1", Directory: "/srv/shop", Paths: []inplace.Path{{Path: path}}},
	}
	if claim != "" {
		p.Status.Volumes = []inplace.Volume{{Path: path, Claim: claim}}
	}
	w.Put(p)
}

func TestRestoreNamesThePathsThatItDoesNotReach(t *testing.T) {
	for name, tt := range map[string]struct{ claim, want string }{
		"unchanged":       {"data", ""},
		"moved back":      {"", "because it is now in place on node n1"},
		"converted again": {"data-2", "because it is now in persistentvolumeclaim/data-2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := startShop(t)
			w.placeShop("data")
			b := w.mustExport("")
			w.placeShop(tt.claim)

			planned := w.mustRestore(b, &request{Phase: plan, Namespace: "shop", Replace: true})
			warnings := fmt.Sprint(planned.GetWarnings())
			warned := strings.Contains(warnings, "/srv/shop/data of project shop is not restored")
			if warned != (tt.want != "") || !strings.Contains(warnings, tt.want) {
				t.Errorf("the plan warns %s, want %q", warnings, tt.want)
			}

			moved := planned.GetMovedPaths()
			if listed := len(moved) == 1 && moved[0].GetClaim() == "data"; listed != warned {
				t.Errorf("the plan lists the moved paths %v", moved)
			}
		})
	}
}

func TestRestoreOnAnotherServerNamesTheCommandForProjectInPlace(t *testing.T) {
	old := startShop(t)
	old.MustApply(`apiVersion: apps/v1
kind: Deployment
metadata: {name: files, namespace: shop}
spec:
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files}}
    spec:
      nodeSelector: {kubernetes.io/hostname: server}
      containers: [{name: main, image: "db:1"}]
`)
	old.Put(&placement.ProjectPlacement{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: inplace.Name, UID: "placement"},
		Spec:       inplace.Spec{Node: "server", Directory: "/srv/shop"},
	})
	b := old.mustExport("shop")

	w := start(t)
	w.addNode("n2") // a single node would replace the lost one
	got := fmt.Sprint(w.mustRestore(b, &request{Phase: plan}).GetUnschedulable())
	if !strings.Contains(got, "skein apply --in-place --node") || strings.Contains(got, "skein edit") {
		t.Errorf("the unschedulable workloads are %s", got)
	}
}
