// Package apiaccess maintains the objects that Pods need to use the Kubernetes API: each
// namespace's default ServiceAccount and CA certificate, the Service "kubernetes", and the
// authentication settings for extension servers. It also ties token Secrets to their accounts.
package apiaccess

import (
	"context"
	"encoding/pem"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/aggregated"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Controller reconciles one namespace at a time.
type Controller struct {
	*controller.Term
	ca    string // PEM
	queue *reconcile.Queue[state.Key]
}

// New returns a Controller that publishes the given DER-encoded CA certificate.
func New(t *controller.Term, ca []byte) *Controller {
	return &Controller{Term: t, ca: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca})), queue: controller.NewQueue()}
}

// Controller returns the controller's run loop and watches.
func (c *Controller) Controller() *controller.Controller {
	watch := func(kind string, names ...string) cache.RowWatch {
		return cache.RowWatch{Kind: kind, Put: func(key state.Key, _ *state.Row) error {
			if slices.Contains(names, key.Name) {
				c.enqueue(key.Namespace)
			}
			return nil
		}}
	}
	return &controller.Controller{
		Name: "API access", Queue: c.queue, Keys: c.namespaces, Resync: controller.ResyncEvery,
		Reconcile: func(ctx context.Context, key state.Key) error {
			return errors.Join(c.Step(ctx, key, c.bindTokenSecrets), c.Step(ctx, key, c.sync))
		},
		Watches: cache.Watches{
			OnNamespace: func(name string, _ map[string]string) { c.enqueue(name) },
			OnRow: []cache.RowWatch{
				watch(object.KindConfigMap, object.RootCAConfigMap, object.AuthenticationConfigMap),
				{Kind: object.KindServiceAccount, Put: func(key state.Key, _ *state.Row) error {
					c.enqueue(key.Namespace)
					return nil
				}},
				{Kind: object.KindSecret, Put: func(key state.Key, row *state.Row) error {
					if mayBeTokenSecret(row) {
						c.enqueue(key.Namespace)
					}
					return nil
				}},
				watch(object.KindService, networking.APIServiceName),
				{Kind: object.KindKeyring, Put: func(state.Key, *state.Row) error { // it records the stored format
					for _, key := range c.namespaces() {
						c.queue.Add(key)
					}
					return nil
				}},
			},
		},
	}
}

func (c *Controller) enqueue(namespace string) {
	c.queue.Add(state.Key{Kind: object.KindNamespace, Name: namespace})
}

func (c *Controller) namespaces() (keys []state.Key) {
	for _, row := range c.Store.List(object.KindNamespace, "", "") {
		keys = append(keys, row.Key)
	}
	return keys
}

// sync creates the missing objects of a namespace, and repairs its CA certificate.
func (c *Controller) sync(ctx context.Context, key state.Key) (time.Duration, error) {
	row, ok := c.Store.Get(key)
	if !ok {
		return 0, nil
	}
	if namespace, err := object.Decode[corev1.Namespace](row); err != nil || namespace.DeletionTimestamp != nil {
		return 0, err
	}
	ops := []*logv1.Op{object.Check(key, row.Version)}
	for _, desired := range c.desired(key.Name) {
		op, err := c.plan(desired)
		if err != nil {
			return 0, err
		}
		if op != nil {
			ops = append(ops, op)
		}
	}
	_, err := c.Commit(ctx, ops)
	return 0, err
}

// desired returns the built-in objects of a namespace.
func (c *Controller) desired(namespace string) []object.Object {
	meta := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Name: name, Namespace: namespace, Annotations: map[string]string{object.AnnotationBuiltin: "true"}}
	}
	list := []object.Object{
		&corev1.ServiceAccount{ObjectMeta: meta(core.DefaultAccount)},
		&corev1.ConfigMap{ObjectMeta: meta(object.RootCAConfigMap), Data: map[string]string{corev1.ServiceAccountRootCAKey: c.ca}},
	}
	switch namespace {
	case networking.APIServiceNamespace:
		list = append(list, newService(meta(networking.APIServiceName)))
	case metav1.NamespaceSystem:
		// The CA signs only node certificates, and extension servers must not take a node for a
		// user. There is therefore no client-ca-file, and the proxy's name is not a valid node name.
		list = append(list, &corev1.ConfigMap{ObjectMeta: meta(object.AuthenticationConfigMap), Data: map[string]string{
			"requestheader-client-ca-file":       c.ca,
			"requestheader-allowed-names":        jsonList(identity.FrontProxyName),
			"requestheader-username-headers":     jsonList(aggregated.HeaderUser),
			"requestheader-group-headers":        jsonList(aggregated.HeaderGroup),
			"requestheader-extra-headers-prefix": jsonList(aggregated.HeaderExtraPrefix),
		}})
	}
	return list
}

func jsonList(item string) string { return `["` + item + `"]` }

// plan returns the operation that creates or repairs an object, or nil if none is needed.
func (c *Controller) plan(desired object.Object) (*logv1.Op, error) {
	row, exists := c.Store.Get(object.KeyOf(desired))
	if !exists {
		if service, ok := desired.(*corev1.Service); ok {
			if err := c.assignAddress(service); err != nil {
				return nil, err
			}
		}
		desired.SetUID(types.UID(c.UID()))
		desired.SetCreationTimestamp(controller.Stamp(c.Now()))
		return object.Put(desired, 0)
	}
	config, ok := desired.(*corev1.ConfigMap)
	if !ok {
		return nil, nil
	}
	stored, err := object.Decode[corev1.ConfigMap](row)
	if err != nil {
		return nil, err
	}
	// Changing a ConfigMap that a user created before the upgrade could replace Pods.
	if stored.Annotations[object.AnnotationBuiltin] == "" || maps.Equal(stored.Data, config.Data) {
		return nil, nil
	}
	stored.Data = config.Data
	return object.Put(stored, row.Version)
}
