package main

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestCleanupProtectsTheOnlyCopyOfAnImage(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		nodes                      map[string]bool // whether each holds the image
		confirmed, refused, warned bool
	}{
		"two copies":       {nodes: map[string]bool{"n1": true, "n2": true}},
		"only copy":        {nodes: map[string]bool{"n1": true, "n2": false}, refused: true},
		"confirmed":        {nodes: map[string]bool{"n1": true, "n2": false}, confirmed: true, warned: true},
		"one-node cluster": {nodes: map[string]bool{"n1": true}, warned: true},
	} {
		objects := []object.Object{&object.Image{
			ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("app:1"), UID: "i"},
			Spec:       object.ImageSpec{Reference: "app:1", Digest: "sha256:1"},
		}}
		for node, holds := range tt.nodes {
			n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node, UID: "u"}}
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
			if holds {
				n.Status.Images = []corev1.ContainerImage{{Names: []string{"sha256:1"}}}
			}
			objects = append(objects, n)
		}
		store := state.New()
		txn := &logv1.Txn{}
		for _, obj := range objects {
			op, err := object.Put(obj, 0)
			if err != nil {
				t.Fatal(err)
			}
			txn.Ops = append(txn.Ops, op)
		}
		if err := store.Apply(1, txn); err != nil {
			t.Fatal(err)
		}
		var warnings strings.Builder
		err := checkOnlyCopies(store, "n1", tt.confirmed, &warnings)
		if (err != nil) != tt.refused || strings.Contains(warnings.String(), "app:1") != tt.warned {
			t.Errorf("%s: got error %v and warnings %q; want refused = %t, warned = %t", name, err, &warnings, tt.refused, tt.warned)
		}
	}
}
