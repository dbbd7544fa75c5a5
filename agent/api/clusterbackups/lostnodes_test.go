package clusterbackups_test

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const pinnedToServer = `
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: files, namespace: shop}
spec:
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files}}
    spec:
      nodeSelector: {kubernetes.io/hostname: server}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchFields: [{key: metadata.name, operator: In, values: [server]}]
              matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [spare]}]
      containers: [{name: main, image: "db:1"}]
`

// backUpServer returns a backup whose objects require the node "server".
func backUpServer(t *testing.T) *backup {
	t.Parallel()
	old := start(t)
	old.MustApply(pinnedToServer)
	old.Put(&placement.ProjectPlacement{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: inplace.Name, UID: "placement"},
		Spec:       inplace.Spec{Node: "server", Directory: "/srv/shop"},
	})
	old.Put(&projectnetwork.ProjectNetwork{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: composenet.ProjectName, UID: "network"},
		Spec:       composenet.ProjectSpec{Origin: &composenet.Origin{Node: "server"}},
	})
	return old.mustExport("")
}

func (w *world) addNode(name string) {
	w.Put(&corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: "node"},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	})
}

func TestOnlyNodeReplacesTheLostOne(t *testing.T) {
	b := backUpServer(t)
	w := start(t)
	planned := w.mustRestore(b, &request{Phase: plan, ClusterId: "old"})
	if warnings := fmt.Sprint(planned.GetWarnings()); !strings.Contains(warnings, "change its name in their manifests too: deployment shop/files") {
		t.Errorf("the plan warns %s", warnings)
	}
	w.mustRestore(b, &request{Phase: prepare, ClusterId: "old"})
	w.mustRestore(b, &request{Phase: workloads, ClusterId: "old"})

	spec := w.get(object.KindDeployment, "files").(*appsv1.Deployment).Spec.Template.Spec
	term := spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms[0]
	got := fmt.Sprint([]string{
		spec.NodeSelector[corev1.LabelHostname], term.MatchFields[0].Values[0], term.MatchExpressions[0].Values[0],
		w.get(inplace.Kind, inplace.Name).(*placement.ProjectPlacement).Spec.Node,
		w.get(composenet.ProjectKind, composenet.ProjectName).(*projectnetwork.ProjectNetwork).Spec.Origin.Node,
	})
	if want := "[n1 n1 spare n1 n1]"; got != want {
		t.Errorf("the objects name the nodes %s, want %s", got, want)
	}
}

func TestChoiceOfReplacements(t *testing.T) {
	b := backUpServer(t)
	for name, tt := range map[string]struct{ join, pathNodes, flags, want string }{
		"one new node":             {"", "server", "", "map[server:n1]"},
		"same name":                {"server", "server", "", "map[]"},
		"same name with the flag":  {"server", "server", "server", "map[]"},
		"several new nodes":        {"n2", "server", "", "has host paths of node server, which is lost"},
		"several without paths":    {"n2", "", "", "map[]"},
		"chosen":                   {"n2", "server", "n2", "map[server:n2]"},
		"unknown replacement":      {"n2", "server", "n3", `node "n3" is lost or not in this cluster`},
		"unknown original":         {"n2", "server", "srever=n2", `needs no node "srever"`},
		"two replacements":         {"n2", "server", "n1 n2", "two replacements"},
		"nothing is lost":          {"server", "server", "n1", "has all nodes of the backup"},
		"several lost nodes":       {"", "nas server", "", "has host paths of node nas"},
		"several lost, one flag":   {"", "nas server", "n1", "several lost nodes: nas, server"},
		"several lost, each named": {"n2", "nas server", "nas=n2 server=n1", "map[nas:n2 server:n1]"},
		"the only node is not new": {"", "n1 server", "", "has host paths of node server"},
	} {
		t.Run(name, func(t *testing.T) {
			w := start(t)
			if tt.join != "" {
				w.addNode(tt.join)
			}

			hosts := &skeinv1.HostRestoreOptions{Nodes: strings.Fields(tt.flags), PathNodes: strings.Fields(tt.pathNodes)}
			planned, err := w.restore(b, &request{Phase: plan, ClusterId: "old", Hosts: hosts})
			got := fmt.Sprint(planned.GetHosts().GetNodes())
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, tt.want) {
				t.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}
}
