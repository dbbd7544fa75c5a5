package images

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	"github.com/skein-dev/skein/runtime/image"
)

// allAlive is a Peers whose nodes are all up.
type allAlive struct{ Peers }

func (allAlive) IsAlive(string) bool { return true }

func (s *fakeStore) List(context.Context) (out []image.Image, err error) {
	for ref, digest := range s.names {
		out = append(out, image.Image{References: []string{ref}, Digest: digest})
	}
	return out, nil
}

func TestPullPolicyNever(t *testing.T) {
	a := "sha256:" + strings.Repeat("a", 64)
	b := "sha256:" + strings.Repeat("b", 64)
	c := "sha256:" + strings.Repeat("c", 64)
	rows := state.New()
	pod := func(name string, policy corev1.PullPolicy) object.Object {
		d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "d"}}
		d.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c", Image: name, ImagePullPolicy: policy}}
		return d
	}
	txn := &logv1.Txn{}
	for _, obj := range []object.Object{
		pod("never", corev1.PullNever), pod("missing", corev1.PullIfNotPresent),
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}, Status: corev1.NodeStatus{Images: []corev1.ContainerImage{{Names: []string{c}}}}},
		&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("far:latest"), UID: "i"}, Spec: object.ImageSpec{Reference: "far:latest", Digest: c, Registry: true}},
	} {
		op, err := object.Put(obj, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	if err := rows.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	i := &Images{
		cfg: Config{Name: "n1", Peers: allAlive{}, Replica: consensus.NewReplica(consensus.ReplicaConfig{Store: rows}), Log: rows},
		log: slog.New(slog.DiscardHandler), store: &fakeStore{names: map[string]string{"never:latest": a, "missing:latest": b}},
	}
	for digest, want := range map[string]bool{a: true, b: false, c: false} {
		if got := i.Keeps(t.Context(), digest); got != want {
			t.Errorf("Keeps(%.9s) = %t, want %t", digest, got, want)
		}
	}
	if _, err := i.Ensure(t.Context(), imagepull.Request{Reference: "far", Policy: corev1.PullNever}); err == nil || !strings.Contains(err.Error(), "node n2 has it") {
		t.Errorf("Ensure() = %v, want an error that names the node with the image", err)
	}
}
