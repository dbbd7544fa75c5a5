package ingress

import (
	"context"
	"encoding/json"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// DefaultClass returns a controller that creates the GatewayClass "skein" whenever it is missing.
func DefaultClass(t *controller.Term) *controller.Controller {
	queue := controller.NewQueue()
	class := state.Key{Kind: builtin.GatewayClasses, Name: gateway.DefaultClass}
	definition := state.Key{Kind: object.KindCustomResourceDefinition, Name: builtin.GatewayClasses}
	changed := func(key state.Key, _ *state.Row) error {
		if key == class || key == definition || key.Kind == object.KindKeyring { // the Keyring records the stored format
			queue.Add(controller.Everything)
		}
		return nil
	}
	create := func(ctx context.Context, _ state.Key) (time.Duration, error) {
		if _, exists := t.Store.Get(class); exists {
			return 0, nil
		}
		var version uint64
		if row, stored := t.Store.Get(definition); stored { // a new object would keep a deleted definition alive
			var meta metav1.PartialObjectMetadata
			if err := json.Unmarshal(row.Body, &meta); err != nil || meta.DeletionTimestamp != nil {
				return 0, err
			}
			version = row.Version
		}
		op, err := object.Put(&object.Custom{
			Definition: class.Kind, TypeMeta: metav1.TypeMeta{APIVersion: gatewayv1.GroupVersion.String(), Kind: gateway.KindName(class.Kind)},
			ObjectMeta: metav1.ObjectMeta{
				Name: class.Name, UID: types.UID(t.UID()), CreationTimestamp: controller.Stamp(t.Now()), Generation: 1,
				Annotations: map[string]string{object.AnnotationBuiltin: "true"},
			},
			Content: map[string]any{"spec": map[string]any{"controllerName": ingress.Controller}},
		}, 0)
		if err == nil {
			_, err = t.Commit(ctx, []*logv1.Op{object.Check(definition, version), op})
		}
		return 0, err
	}
	return &controller.Controller{
		Name: "default GatewayClass", Queue: queue, Resync: controller.ResyncEvery,
		Reconcile: func(ctx context.Context, key state.Key) error { return t.Step(ctx, key, create) },
		Watches: cache.Watches{OnRow: []cache.RowWatch{
			{Kind: class.Kind, Put: changed}, {Kind: definition.Kind, Put: changed}, {Kind: object.KindKeyring, Put: changed},
		}},
	}
}
