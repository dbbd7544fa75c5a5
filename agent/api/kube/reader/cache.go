package reader

import (
	"bytes"
	"context"
	"io"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// Watchers that keep up read a change at almost the same time, so the cache is small and
// short-lived. A watcher that misses it converts the change again.
const (
	cacheBytes    = 2 << 20 // of row bodies
	cacheLifetime = 2 * time.Second
)

// changeViews are the objects before and after a change. Either may be nil. Both have the version
// of the change, because a client resumes from the version in a DELETED event.
type changeViews struct {
	before, after *cachedObject
	replaced      bool // they are different objects with the same name
}

// viewsOf converts a change, or returns the result of another watcher's conversion.
func (r *Reader) viewsOf(ctx context.Context, res *resource.Resource, change state.Change) (changeViews, error) {
	// Other watchers need the result even if this one stops.
	convert := func() (changeViews, error) { return r.convert(context.WithoutCancel(ctx), res, change) }
	if keyOf(change).Kind == object.KindSecret {
		return convert() // plaintext must not outlive its event
	}
	return r.recent.get(cacheKey{res.GroupVersionResource, res.Stored, change}, convert)
}

func (r *Reader) convert(ctx context.Context, res *resource.Resource, change state.Change) (changeViews, error) {
	key := keyOf(change)
	rows := []*state.Row{change.Old, change.New}
	for i, row := range rows {
		if row == nil {
			rows[i] = builtin(sourceOf(res, key.Kind), key)
		}
	}
	objs, err := r.views(ctx, res, rows...)
	if err != nil {
		return changeViews{}, err
	}
	var cached [2]*cachedObject
	for i, obj := range objs {
		if obj == nil {
			continue
		}
		if err := setVersion(obj, change.Index); err != nil {
			return changeViews{}, err
		}
		cached[i] = &cachedObject{object: obj}
	}
	replaced := change.Old != nil && change.New != nil && change.Old.UID != change.New.UID
	return changeViews{before: cached[0], after: cached[1], replaced: replaced}, nil
}

type cacheKey struct {
	version schema.GroupVersionResource
	stored  *resource.Stored
	change  state.Change
}

// viewCache holds the views of recent changes. It is emptied as a whole when it is full or old.
type viewCache struct {
	mu      sync.Mutex
	entries map[cacheKey]func() (changeViews, error)
	bytes   int
}

func (c *viewCache) get(key cacheKey, convert func() (changeViews, error)) (changeViews, error) {
	c.mu.Lock()
	entry, ok := c.entries[key]
	if !ok {
		if c.entries == nil {
			c.entries = map[cacheKey]func() (changeViews, error){}
			time.AfterFunc(cacheLifetime, c.expire)
		}
		if c.bytes > cacheBytes {
			clear(c.entries)
			c.bytes = 0
		}
		for _, row := range []*state.Row{key.change.Old, key.change.New} {
			if row != nil {
				c.bytes += len(row.Body)
			}
		}
		entry = sync.OnceValues(convert)
		c.entries[key] = entry
	}
	c.mu.Unlock()
	return entry()
}

func (c *viewCache) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = nil
	c.bytes = 0
}

// A cachedObject is an immutable object that is encoded once for each format.
type cachedObject struct {
	object    runtime.Object
	encodings sync.Map // runtime.Identifier to func() ([]byte, error)
}

var _ runtime.CacheableObject = (*cachedObject)(nil)

// CacheEncode implements runtime.CacheableObject. It calls w.Write once, because w may frame each
// write as one message.
func (c *cachedObject) CacheEncode(id runtime.Identifier, encode func(runtime.Object, io.Writer) error, w io.Writer) error {
	encoding, ok := c.encodings.Load(id)
	if !ok {
		encoding, _ = c.encodings.LoadOrStore(id, sync.OnceValues(func() ([]byte, error) {
			var b bytes.Buffer
			err := encode(c.GetObject(), &b)
			return b.Bytes(), err
		}))
	}
	data, err := encoding.(func() ([]byte, error))()
	if err != nil {
		return err
	}
	_, err = w.Write(data)
	return err
}

// GetObject implements runtime.CacheableObject. It returns a copy.
func (c *cachedObject) GetObject() runtime.Object { return c.object.DeepCopyObject() }

// DeepCopyObject implements runtime.Object.
func (c *cachedObject) DeepCopyObject() runtime.Object { return &cachedObject{object: c.GetObject()} }

// GetObjectKind implements runtime.Object. Encoders set the kind on the result of GetObject.
func (c *cachedObject) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }
