package store

import (
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// mergeDefinition returns the definition that results from a write of given to a subresource, which
// may be empty. old is nil for a new definition.
func mergeDefinition(given, old *apiextensionsv1.CustomResourceDefinition, subresource string) *apiextensionsv1.CustomResourceDefinition {
	if old != nil && subresource == SubresourceStatus {
		next := *old
		next.Status = *given.Status.DeepCopy()
		next.ManagedFields = given.ManagedFields
		return &next
	}
	next := given.DeepCopy()
	next.Status = apiextensionsv1.CustomResourceDefinitionStatus{}
	if old != nil {
		next.Status = *old.Status.DeepCopy()
		next.Generation = old.Generation
	}
	object.Default(next)
	if old != nil && !equality.Semantic.DeepEqual(&next.Spec, &old.Spec) {
		next.Generation++
	}
	return next
}

// establishDefinition sets the status of a CustomResourceDefinition, so that it is established by the
// transaction that creates it.
func (s *Store) establishDefinition(w *write) error {
	next := w.next.(*apiextensionsv1.CustomResourceDefinition)
	next.Status = *next.Status.DeepCopy() // it may be shared with an earlier attempt
	crd.SetStatus(next, s.definitions.Current(), s.cfg.Now())
	return nil
}

// deleteDefinition marks a definition as terminating. The garbage collector deletes its objects and
// then removes the finalizer.
func deleteDefinition(row *state.Row, now time.Time) (*logv1.Op, error) {
	c, err := object.Decode[apiextensionsv1.CustomResourceDefinition](row)
	if err != nil || c.DeletionTimestamp != nil {
		return nil, err
	}
	crd.Terminate(c, now)
	return object.Put(c, row.Version)
}

// checkCustomVersion rejects a custom object that was prepared for a version that its definition no
// longer has. Other changes to the definition are harmless: the row records the schema that it was
// pruned by, and is pruned again when it is read under another one.
func (s *Store) checkCustomVersion(w *write) error {
	c := w.next.(*object.Custom)
	if def := s.definitions.Current().Named(c.Definition); def != nil && def.Version(c.GroupVersionKind().Version) == nil {
		return errorf(Conflict, "try again", "the CustomResourceDefinition %s no longer has the version %s%s", def.Name, c.APIVersion, nothingChanged)
	}
	return nil
}
