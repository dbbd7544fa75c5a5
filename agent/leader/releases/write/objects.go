package write

import (
	"cmp"
	"context"
	"maps"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// Change makes one change as a user. verb names the permission that it needs.
func (c *Client) Change(ctx context.Context, user Actor, verb string, change store.Change) error {
	if err := user.Can(authz.OnKey(verb, change.Key)); err != nil {
		return err
	}

	result, err := c.cfg.Objects().Change(ctx, user.Writer, store.Options{}, change)
	if err != nil {
		return err
	}
	user.Audit([]store.Result{result})
	return nil
}

// Deletion returns the change that deletes an object and, in the background, its dependents.
func Deletion(key state.Key) store.Change {
	return store.Change{Key: key, Delete: &store.DeleteOptions{Propagation: metav1.DeletePropagationBackground}}
}

// DeleteObject deletes an object, unless another one has taken its name.
func (c *Client) DeleteObject(ctx context.Context, user Actor, namespace string, change release.Change) error {
	key := observe.KeyOf(namespace, change.Ref)
	row, exists := c.term.Store.Get(key)
	if !exists || cmp.Or(change.UID, row.UID) != row.UID {
		return nil
	}
	return c.Change(ctx, user, "delete", Deletion(key))
}

// maxBatchBytes leaves room in a transaction for the managed fields.
const maxBatchBytes = consensus.MaxTxnBytes / 3

// writeAll writes the objects in as few transactions as possible, so that no workload starts a
// revision with the configuration of another release.
func (c *Client) writeAll(ctx context.Context, user Actor, items []*manifest.Saved) error {
	for _, item := range items {
		if err := user.Can(authz.OnKey(c.VerbFor(item.Key()), item.Key())); err != nil {
			return err
		}
	}

	for len(items) > 0 {
		n := 1
		for size := items[0].Size; n < len(items) && size+items[n].Size <= maxBatchBytes; n++ {
			size += items[n].Size
		}
		results, err := c.cfg.Objects().Restores().Restore(ctx, user.Writer, items[:n], nil, false)
		if err != nil {
			return err
		}
		user.Audit(results)
		items = items[n:]
	}
	return nil
}

// VerbFor returns the permission that is needed to write an object.
func (c *Client) VerbFor(key state.Key) string {
	if _, exists := c.term.Store.Get(key); exists {
		return "patch"
	}
	return "create"
}

// restoreRollbacks restores the revision that each Deployment runs instead of its template.
func (c *Client) restoreRollbacks(ctx context.Context, user Actor, saved plan.Objects) error {
	for _, obj := range saved {
		if _, isDeployment := obj.(*appsv1.Deployment); !isDeployment {
			continue
		}
		if err := c.annotate(ctx, user, object.KeyOf(obj), annotationsOf(obj, object.AnnotationRollbackTarget)); err != nil {
			return err
		}
	}
	return nil
}

func annotationsOf(obj object.Object, keys ...string) map[string]string {
	values := map[string]string{}
	for _, key := range keys {
		values[key] = obj.GetAnnotations()[key]
	}
	return values
}

// annotate sets annotations of an object. An empty value deletes one.
func (c *Client) annotate(ctx context.Context, user Actor, key state.Key, values map[string]string) error {
	edit := func(live object.Object) (object.Object, error) {
		annotations := map[string]string{}
		maps.Copy(annotations, live.GetAnnotations())
		for name, value := range values {
			annotations[name] = value
			if value == "" {
				delete(annotations, name)
			}
		}

		if maps.Equal(annotations, live.GetAnnotations()) {
			return nil, nil
		}
		live.SetAnnotations(annotations)
		return live, nil
	}
	return c.Change(ctx, user, "patch", store.Change{Key: key, MustExist: true, Edit: edit})
}
