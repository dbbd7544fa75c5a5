package manifest

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
)

// metadata.managedFields records who last changed each field, in the Kubernetes format. Unlike in
// Kubernetes, each field has a single manager, which is the last one that changed it, and each
// entry describes one change.
//
// An Apply entry records that a whole manifest was applied. Any later manifest may overwrite those
// fields, regardless of who applies it. An Update entry records any other change. A manifest
// overwrites the fields of an Update entry only with --force.

// Limits on managedFields. When a limit is exceeded, entries are merged or dropped. The oldest
// Apply entries are dropped first. A field without a manager never conflicts.
const (
	maxManagers       = 10
	maxManagedBytes   = 8 << 10 // total bytes of fieldsV1
	maxManagerName    = 128     // bytes in a name, as in Kubernetes
	mergedManagerName = "several people"
)

// A Writer identifies who changes an object, and when.
type Writer struct {
	Name  string // such as "anna (skein scale)"
	Whole bool   // the change applies a whole manifest
	Time  time.Time
}

func (w Writer) entry(obj object.Object) metav1.ManagedFieldsEntry {
	op := metav1.ManagedFieldsOperationUpdate
	if w.Whole {
		op = metav1.ManagedFieldsOperationApply
	}
	return metav1.ManagedFieldsEntry{
		Manager: strings.ToValidUTF8(w.Name[:min(len(w.Name), maxManagerName)], ""), Operation: op, APIVersion: object.KindOf(obj).APIVersion,
		Time: &metav1.Time{Time: w.Time.UTC().Truncate(time.Second)}, FieldsType: "FieldsV1",
	}
}

// A manager is a managedFields entry with the paths of its fields.
type manager struct {
	metav1.ManagedFieldsEntry
	paths map[string]bool
}

func managersOf(obj object.Object) []manager {
	var out []manager
	for _, e := range obj.GetManagedFields() {
		h := manager{ManagedFieldsEntry: e, paths: make(map[string]bool)}
		var tree map[string]any
		if e.FieldsV1 == nil || json.Unmarshal(e.FieldsV1.GetRawBytes(), &tree) != nil {
			continue // unknown format: treat its fields as unmanaged
		}
		h.collect(tree, "")
		out = append(out, h)
	}
	return out
}

func (h *manager) collect(tree map[string]any, path string) {
	for name, child := range tree {
		fields, _ := child.(map[string]any)
		if len(fields) == 0 {
			h.paths[path+name] = true
			continue
		}
		h.collect(fields, path+name+pathSeparator)
	}
}

// fields encodes the paths as fieldsV1.
func (h *manager) fields() (*metav1.FieldsV1, error) {
	tree := make(map[string]any)
	for path := range h.paths {
		at := tree
		for name := range strings.SplitSeq(path, pathSeparator) {
			child, ok := at[name].(map[string]any)
			if !ok {
				child = make(map[string]any)
				at[name] = child
			}
			at = child
		}
	}
	raw, err := json.Marshal(tree)
	if err != nil {
		return nil, fmt.Errorf("encode managed fields: %w", err)
	}
	return metav1.NewFieldsV1(string(raw)), nil
}

// RecordManager updates next's managedFields to make w the manager of the fields that differ from
// old. old is nil for a new object. If requested is not nil, only the values in requested are
// attributed to w, and values that the cluster filled in stay unmanaged. Kinds that cannot be
// applied from a manifest are not tracked.
func RecordManager(next, old, requested object.Object, w Writer) error {
	if kind := object.KindOf(next); kind == nil || !kind.Manifest {
		return nil
	}
	newLeaves, err := leafValues(next)
	if err != nil {
		return err
	}
	var oldLeaves map[string]leaf
	if old != nil {
		if oldLeaves, err = leafValues(old); err != nil {
			return err
		}
	}
	given := newLeaves
	if requested != nil {
		if given, err = leafValues(requested); err != nil {
			return err
		}
	}
	changed := make(map[string]bool)
	for path, g := range newLeaves {
		if given[path].text != g.text { // compare values, because some unset fields are encoded as zero
			continue
		}
		if prev, ok := oldLeaves[path]; !ok || prev.text != g.text {
			changed[path] = true
		}
	}
	managers := managersOf(next)
	for _, h := range managers {
		for path := range h.paths {
			if _, exists := newLeaves[path]; !exists {
				delete(h.paths, path)
			}
		}
	}
	return assignFields(next, managers, changed, w)
}

// assignFields makes w the manager of paths and writes all managers to obj.
func assignFields(obj object.Object, managers []manager, paths map[string]bool, w Writer) error {
	for _, h := range managers {
		for path := range paths {
			delete(h.paths, path)
		}
	}
	managers = compactManagers(append(managers, manager{ManagedFieldsEntry: w.entry(obj), paths: paths}))
	size := 0
	var out []metav1.ManagedFieldsEntry
	for _, h := range slices.Backward(manifestsFirst(managers)) {
		fields, err := h.fields()
		if err != nil {
			return err
		}
		if size += len(fields.GetRawBytes()); size > maxManagedBytes {
			break
		}
		h.FieldsV1 = fields
		out = append(out, h.ManagedFieldsEntry)
	}
	slices.Reverse(out)
	obj.SetManagedFields(out)
	return nil
}

// manifestsFirst sorts Apply entries before Update entries, so that they are dropped first.
func manifestsFirst(managers []manager) []manager {
	slices.SortStableFunc(managers, func(a, b manager) int { return strings.Compare(string(a.Operation), string(b.Operation)) })
	return managers
}

// compactManagers drops entries that have no fields and merges entries that belong to the same
// change. While there are more than maxManagers entries, it merges the oldest ones, preferring
// those with the same manager.
func compactManagers(managers []manager) []manager {
	managers = slices.DeleteFunc(managers, func(h manager) bool { return len(h.paths) == 0 })
	join := func(match func(a, b *manager) bool) bool {
		for i := range managers {
			for j := i + 1; j < len(managers); j++ {
				if a, b := &managers[i], &managers[j]; a.Operation == b.Operation && match(a, b) {
					for path := range a.paths {
						b.paths[path] = true
					}
					if a.Manager != b.Manager {
						b.Manager = mergedManagerName
					}
					managers = slices.Delete(managers, i, i+1)
					return true
				}
			}
		}
		return false
	}
	sameManager := func(a, b *manager) bool { return a.Manager == b.Manager }
	for join(func(a, b *manager) bool { return sameManager(a, b) && a.Time.Equal(b.Time) }) {
	}
	for len(managers) > maxManagers && (join(sameManager) || join(func(_, _ *manager) bool { return true })) {
	}
	return managers
}
