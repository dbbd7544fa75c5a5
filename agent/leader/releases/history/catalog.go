// Package history reads and commits the Histories and the Contents of their releases, and decides
// whether a request conflicts with the work in progress.
package history

import (
	"context"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/internal/keylock"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/retention"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Catalog reads and commits Histories.
type Catalog struct {
	term     *controller.Term
	live     *observe.Cluster
	projects keylock.Set // by namespace
}

// New returns a Catalog for one term.
func New(term *controller.Term, live *observe.Cluster) *Catalog {
	return &Catalog{term: term, live: live}
}

// Lock excludes the requests and the steps that change the Histories of a namespace.
func (c *Catalog) Lock(ctx context.Context, namespace string) (unlock func(), _ error) {
	return c.projects.Lock(ctx, []string{namespace})
}

// A Copy is a working copy of a History, and the Contents to commit with it.
type Copy struct {
	*release.History
	contents, parts []*release.Content
	conditions      []*logv1.Op // on other rows, for its commit
}

// Key returns the key of the History.
func (h *Copy) Key() state.Key { return object.KeyOf(h.History) }

// HasRequest reports whether the request with an ID has been stored.
func (h *Copy) HasRequest(id string) bool {
	if h.Run != nil && h.Run.ID == id {
		return true
	}
	if h.Trial != nil && h.Trial.ID == id {
		return true
	}
	return h.Newest(func(r *release.Release) bool { return r.ID == id }) != nil
}

// Read returns a working copy of a History. It has no UID if the History does not exist.
func (c *Catalog) Read(key state.Key) (*Copy, error) {
	h, err := object.ReadHistory(c.term.Store, key)
	return &Copy{History: h}, err
}

// put returns the operations that store a History within its limits.
func (c *Catalog) put(h *Copy) ([]*logv1.Op, error) {
	var ops []*logv1.Op
	if h.UID == "" {
		namespace, ok := c.term.Store.Get(state.Key{Kind: object.KindNamespace, Name: h.Namespace})
		if !ok || c.term.Cache.IsTerminating(h.Namespace) {
			return nil, Refuse("", "namespace %q is being deleted", h.Namespace)
		}
		ops = append(ops, object.Check(namespace.Key, namespace.Version))
		h.UID = types.UID(c.term.UID())
		h.CreationTimestamp = controller.Stamp(c.term.Now())
	}
	trial.Record(h.History)
	closure, err := c.closureOps(h)
	if err != nil {
		return nil, err
	}

	retention.Apply(h.History, object.SnapshotFinder(c.term.Store, h.Namespace))

	contents, err := c.contentOps(h)
	if err != nil {
		return nil, err
	}

	op, err := object.Put(h.History, object.Version(h.History))
	return append(slices.Concat(h.conditions, ops, closure, contents), op), err
}

// Commit stores Histories in one transaction. The working copies are stale afterwards.
func (c *Catalog) Commit(ctx context.Context, histories ...*Copy) error {
	var ops []*logv1.Op
	for _, h := range histories {
		if err := c.commitParts(ctx, h); err != nil {
			return err
		}

		more, err := c.put(h)
		if err != nil {
			return err
		}
		ops = append(ops, more...)
	}
	_, err := c.term.Commit(ctx, ops)
	return err
}

// Update calls change with a working copy of a History, and again after a conflict.
func (c *Catalog) Update(ctx context.Context, key state.Key, change func(*Copy) error) error {
	unlock, err := c.Lock(ctx, key.Namespace)
	if err != nil {
		return err
	}
	defer unlock()

	return c.term.Step(ctx, key, func(context.Context, state.Key) (time.Duration, error) {
		h, err := c.Read(key)
		if err != nil {
			return 0, err
		}
		return 0, change(h)
	})
}

// Refuse returns the error for a request that cannot be carried out. hint may be empty.
func Refuse(hint, format string, args ...any) error {
	return &store.Error{Reason: store.Refused, Hint: hint, Message: fmt.Sprintf(format, args...) + "; nothing was changed"}
}
