package observe

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// RolloutOf returns a Deployment with its Revisions.
func (c *Cluster) RolloutOf(key state.Key) (*object.Rollout, error) {
	row, ok := c.term.Store.Get(key)
	if !ok {
		return nil, store.NotFoundError(*object.KindsByName[key.Kind], key.Namespace, key.Name)
	}
	d, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		return nil, err
	}
	return object.NewRollout(d, c.term.Store.List(object.KindRevision, key.Namespace, object.OwnerIndex(row.UID)))
}

// RollbackHash returns the hash of the revision that a Deployment runs instead of its template, or "".
func (c *Cluster) RollbackHash(d *appsv1.Deployment) string {
	target := kind.JSONAnnotation[object.RollbackTarget](d, object.AnnotationRollbackTarget)
	if target == nil {
		return ""
	}

	rollout, err := c.RolloutOf(object.KeyOf(d))
	if err != nil || rollout.Named(target.Revision) == nil {
		return ""
	}
	return rollout.Named(target.Revision).Hash()
}

// DesiredHash returns the hash of the revision of a Deployment's template.
func (c *Cluster) DesiredHash(d *appsv1.Deployment) string {
	return object.DesiredRevisionOf(d, c.term.Store.Get, object.ContentHash(c.term.Sealer)).Hash
}

// RevisionHash returns the hash of the revision that a Deployment would run after list was written.
func (c *Cluster) RevisionHash(d *appsv1.Deployment, list plan.Objects) string {
	get := func(key state.Key) (*state.Row, bool) {
		obj := list.Find(RefOf(key))
		if obj == nil {
			return c.term.Store.Get(key)
		}
		row, err := c.storedForm(obj)
		return row, err == nil
	}
	return object.DesiredRevisionOf(d, get, object.ContentHash(c.term.Sealer)).Hash
}

func (c *Cluster) storedForm(config object.Object) (*state.Row, error) {
	secret, ok := config.(*corev1.Secret)
	if !ok {
		return manifest.Preview(config)
	}

	sealed, err := object.SealSecret(secret, nil, c.term.Sealer)
	if err != nil {
		return nil, err
	}
	encoded, err := object.Encode(sealed)
	return state.RowOf(encoded), err
}
