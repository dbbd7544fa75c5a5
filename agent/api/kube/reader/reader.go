// Package reader implements get, list and watch of the Kubernetes API for stored resources. It
// reads this node's copy of the cluster state. A resource version is a Raft index, so a client can
// continue a list or resume a watch on any voter.
//
// A read without a version returns this node's current state. To make it linearizable, the caller
// must first wait for the leader's index.
package reader

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/storage"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/consensus/state"
)

// versionTimeout limits how long a read waits for this node to reach the requested version.
const versionTimeout = 3 * time.Second

// Config holds the dependencies of a Reader.
type Config struct {
	Store  *state.Store
	Sealer object.Sealer // decrypts Secrets; if nil, Secrets cannot be read
}

// A Reader serves reads of stored resources. It is safe for concurrent use.
type Reader struct {
	cfg        Config
	recent     viewCache
	remainders remainders
}

// New returns a Reader.
func New(cfg Config) *Reader { return &Reader{cfg: cfg} }

// Get returns an object in a state that is at least as new as resourceVersion. The versions ""
// and "0" accept any state.
func (r *Reader) Get(ctx context.Context, res *resource.Resource, namespace, name, resourceVersion string) (runtime.Object, error) {
	if _, err := r.await(ctx, res, resourceVersion); err != nil {
		return nil, err
	}
	for i := range res.Stored.Sources {
		if row, ok := r.cfg.Store.Get(state.Key{Kind: res.Stored.Sources[i].Kind, Namespace: namespace, Name: name}); ok {
			if err := awaitMemory(ctx, row); err != nil {
				return nil, err
			}
		}
	}
	found, err := r.Lookup(ctx, res, namespace, name)
	return found.Object, err
}

// awaitMemory waits until the request may use the memory to decode rows and encode their views.
func awaitMemory(ctx context.Context, rows ...*state.Row) error {
	const perByte, perValue, perMapping = 4, 32, 160
	memory := 0
	for _, row := range rows {
		memory += perByte*len(row.Body) + perValue*bytes.Count(row.Body, []byte(",")) + perMapping*bytes.Count(row.Body, []byte("{"))
	}
	return inflight.From(ctx).Wait(ctx, memory)
}

// Found is the result of Lookup.
type Found struct {
	Row    *state.Row // as stored, so a Secret is encrypted
	Source *resource.Source
	Object runtime.Object // the caller may modify it
}

// Lookup returns an object and its row from this node's current state, without waiting.
func (r *Reader) Lookup(ctx context.Context, res *resource.Resource, namespace, name string) (Found, error) {
	for i := range res.Stored.Sources {
		source := &res.Stored.Sources[i]
		key := state.Key{Kind: source.Kind, Namespace: namespace, Name: name}
		row, ok := r.cfg.Store.Get(key)
		if !ok {
			row = builtin(source, key)
		}
		obj, err := r.View(ctx, res, row)
		if err != nil {
			return Found{}, err
		}
		if obj != nil {
			return Found{Row: row, Source: source, Object: obj}, nil
		}
	}
	return Found{}, apierrors.NewNotFound(res.GroupResource(), name)
}

// View converts a stored row to an object of a resource. It returns nil if the row is nil or is not
// part of the resource.
func (r *Reader) View(ctx context.Context, res *resource.Resource, row *state.Row) (runtime.Object, error) {
	objs, err := r.views(ctx, res, row)
	if err != nil {
		return nil, err
	}
	return objs[0], nil
}

// viewBatch is the number of custom objects that are converted together, because each conversion
// may be a call to a webhook.
const viewBatch = 100

// batchSize returns how many rows of a resource to pass to views at once.
func batchSize(res *resource.Resource) int {
	if res.Custom != nil {
		return viewBatch
	}
	return 1
}

// views is like View for several rows.
func (r *Reader) views(ctx context.Context, res *resource.Resource, rows ...*state.Row) ([]runtime.Object, error) {
	objs := make([]runtime.Object, len(rows))
	var custom []*unstructured.Unstructured
	for i, row := range rows {
		var err error
		if objs[i], err = r.decode(res, row); err != nil {
			return nil, err
		}
		if u, ok := objs[i].(*unstructured.Unstructured); ok && res.Custom != nil {
			custom = append(custom, u)
		}
	}
	if len(custom) == 0 {
		return objs, nil
	}
	return objs, res.Custom.Convert(ctx, res.Kind.GroupVersion().String(), custom...)
}

func (r *Reader) decode(res *resource.Resource, row *state.Row) (runtime.Object, error) {
	if row == nil {
		return nil, nil
	}
	source := sourceOf(res, row.Key.Kind)
	if source == nil {
		return nil, nil
	}
	if row.Key.Kind == object.KindSecret && r.cfg.Sealer == nil {
		err := apierrors.NewServiceUnavailable("this node cannot decrypt Secrets")
		err.ErrStatus.Details = &metav1.StatusDetails{RetryAfterSeconds: 1}
		return nil, err
	}
	opened, err := object.OpenRow(row, r.cfg.Sealer)
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	obj, err := source.Out(opened)
	if err != nil {
		return nil, fmt.Errorf("convert %s: %w", row.Key, err)
	}
	if obj == nil || row.Version == 0 {
		return obj, nil
	}
	return obj, setVersion(obj, row.Version)
}

func sourceOf(res *resource.Resource, kind string) *resource.Source {
	for i := range res.Stored.Sources {
		if res.Stored.Sources[i].Kind == kind {
			return &res.Stored.Sources[i]
		}
	}
	return nil
}

// builtin returns the built-in row with a key, or nil.
func builtin(source *resource.Source, key state.Key) *state.Row {
	if source == nil || source.Builtin == nil {
		return nil
	}
	for _, row := range source.Builtin() {
		if row.Key == key {
			return row
		}
	}
	return nil
}

// await waits until the store is at least as new as resourceVersion, and returns the parsed
// version. It returns 0 for "" and "0".
func (r *Reader) await(ctx context.Context, res *resource.Resource, resourceVersion string) (uint64, error) {
	if resourceVersion == "" {
		return 0, nil
	}
	version, err := strconv.ParseUint(resourceVersion, 10, 64)
	if err != nil {
		return 0, apierrors.NewInvalid(schema.GroupKind{Group: res.Group, Kind: res.Resource}, "", field.ErrorList{
			field.Invalid(field.NewPath("resourceVersion"), resourceVersion, err.Error()),
		})
	}
	return version, r.awaitIndex(ctx, version)
}

func (r *Reader) awaitIndex(ctx context.Context, index uint64) error {
	if r.cfg.Store.Index() >= index {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	if r.cfg.Store.Wait(ctx, index) != nil {
		return storage.NewTooLargeResourceVersionError(index, r.cfg.Store.Index(), 1)
	}
	return nil
}

func setVersion(obj runtime.Object, version uint64) error {
	return meta.NewAccessor().SetResourceVersion(obj, strconv.FormatUint(version, 10))
}
