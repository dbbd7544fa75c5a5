// Package namespaces creates the namespaces that always exist in Kubernetes. Charts install into
// them, and some programs take the UID of kube-system for the identity of the cluster.
package namespaces

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// New returns the controller. It recreates a deleted namespace within a minute.
func New(t *controller.Term) *controller.Controller {
	return &controller.Controller{
		Name: "namespaces", Queue: controller.NewQueue(), Resync: time.Minute,
		Reconcile: func(ctx context.Context, _ state.Key) error { return createMissing(ctx, t) },
	}
}

func createMissing(ctx context.Context, t *controller.Term) error {
	var ops []*logv1.Op
	for _, name := range core.KubernetesNamespaces {
		if _, exists := t.Store.Get(state.Key{Kind: object.KindNamespace, Name: name}); exists {
			continue
		}
		op, err := object.Put(&corev1.Namespace{
			ObjectMeta: metav1.ObjectMeta{
				Name: name, UID: types.UID(t.UID()), Generation: 1, CreationTimestamp: controller.Stamp(t.Now()),
				Annotations: map[string]string{core.AnnotationUnused: "true"},
			},
			Status: corev1.NamespaceStatus{Phase: corev1.NamespaceActive},
		}, 0)
		if err != nil {
			return err
		}
		ops = append(ops, op)
	}
	_, err := t.Commit(ctx, ops)
	return err
}
