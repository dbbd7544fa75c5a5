package gc

import (
	"slices"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func definitionKey(name string) state.Key {
	return state.Key{Kind: object.KindCustomResourceDefinition, Name: name}
}

// emptyDefinition returns the next step of a CustomResourceDefinition's deletion. It reads only stored
// metadata, so it needs neither a schema nor a conversion webhook.
func (g *Collector) emptyDefinition(row *state.Row) ([]*logv1.Op, error) {
	def := g.objects.Definitions().Current().Named(row.Key.Name)
	if def == nil || def.Builtin { // the definition was never established, so it has no objects
		return g.removeFinalizer(row, apiextensionsv1.CustomResourceCleanupFinalizer)
	}
	objects := g.Store.List(def.Name, "", "")
	if len(objects) == 0 {
		if g.suspectOrphans(def.GroupKind()) {
			g.suspects.Add(row.Key)
			return nil, nil
		}
		return g.removeFinalizer(row, apiextensionsv1.CustomResourceCleanupFinalizer)
	}
	ops := []*logv1.Op{object.Check(row.Key, row.Version)}
	for _, item := range objects {
		if controller.Full(ops) {
			break // these writes queue the definition again
		}
		if !object.Finalizing(item) {
			ops = append(ops, object.Remove(item, g.Now()))
		}
	}
	return ops, nil
}

// suspectOrphans queues the objects that still have to be collected because of a deleted owner of
// the given kind, and reports whether there are any. The definition must outlive them, because a
// reference to an unknown kind never makes an object garbage.
func (g *Collector) suspectOrphans(kind schema.GroupKind) (found bool) {
	rows := g.Store.List(state.AllKinds, "", "")
	exists := make(map[string]bool, len(rows))
	for _, row := range rows {
		exists[row.UID] = true
	}
	ofKind := func(ref metav1.OwnerReference) bool {
		return schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind() == kind
	}
	for _, row := range rows {
		if object.Finalizing(row) || !slices.ContainsFunc(object.OwnerUIDs(row), func(uid string) bool { return !exists[uid] }) {
			continue
		}
		meta, err := object.Meta(row)
		if err != nil || !slices.ContainsFunc(meta.GetOwnerReferences(), ofKind) {
			continue
		}
		// An object that cannot be collected does not hold the definition.
		if ops, err := g.plan(row); err == nil && len(ops) > 0 {
			g.suspects.Add(row.Key)
			found = true
		}
	}
	return found
}

// lacksDefinition reports whether row is a custom object that has outlived its definition. That
// happens if a user removes the definition's finalizer.
func (g *Collector) lacksDefinition(row *state.Row) bool {
	if !object.IsCustom(row.Key.Kind) {
		return false
	}
	_, stored := g.Store.Get(definitionKey(row.Key.Kind))
	return !stored && g.objects.Definitions().Current().Named(row.Key.Kind) == nil
}

// suspectNameConflicts queues the definitions with a name conflict if a batch may have ended it.
func (g *Collector) suspectNameConflicts(batch state.Batch) {
	isDefinition := func(key state.Key) bool { return key.Kind == object.KindCustomResourceDefinition }
	if !slices.ContainsFunc(batch.Deletes, isDefinition) && !slices.ContainsFunc(batch.Puts, func(row *state.Row) bool { return isDefinition(row.Key) }) {
		return
	}
	for _, def := range g.objects.Definitions().Current().Stored() {
		if def.Conflicting {
			g.suspects.Add(definitionKey(def.Name))
		}
	}
}

// acceptNames returns the write that accepts the names of a definition that have become free.
func (g *Collector) acceptNames(row *state.Row, c *apiextensionsv1.CustomResourceDefinition) ([]*logv1.Op, error) {
	if !apihelpers.IsCRDConditionFalse(c, apiextensionsv1.NamesAccepted) {
		return nil, nil
	}
	before := c.Status.DeepCopy()
	crd.SetStatus(c, g.objects.Definitions().Current(), g.Now())
	if equality.Semantic.DeepEqual(before, &c.Status) {
		return nil, nil
	}
	op, err := object.Put(c, row.Version)
	return []*logv1.Op{op}, err
}
