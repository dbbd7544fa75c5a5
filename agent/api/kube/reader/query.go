package reader

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metainternalversion "k8s.io/apimachinery/pkg/apis/meta/internalversion"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/consensus/state"
)

// A query selects objects of a resource.
type query struct {
	res       *resource.Resource
	namespace string // empty for all
	name      string // empty for all
	labels    labels.Selector
	fields    fields.Selector
	selectors []state.Selector // for a superset of the rows of the selected objects
}

func newQuery(res *resource.Resource, namespace string, opts *metainternalversion.ListOptions) *query {
	q := &query{res: res, namespace: namespace, labels: opts.LabelSelector, fields: opts.FieldSelector}
	if q.labels == nil {
		q.labels = labels.Everything()
	}
	if q.fields == nil {
		q.fields = fields.Everything()
	}
	q.name, _ = q.fields.RequiresExactMatch("metadata.name")
	if q.namespace == "" {
		q.namespace, _ = q.fields.RequiresExactMatch("metadata.namespace")
	}
	for _, source := range q.res.Stored.Sources {
		selector := state.Selector{Kind: source.Kind, Namespace: q.namespace}
		// A stored row that the index omits must still hide the built-in row with its key.
		if source.Index != nil && source.Builtin == nil {
			selector.Index = source.Index(q.labels, q.fields)
		}
		q.selectors = append(q.selectors, selector)
	}
	return q
}

// indexes reports whether the query's selectors find a row, or the row is nil. A row can leave an
// index although its view still matches, as a stopped Pod leaves its node's index. A watch must
// treat that as a deletion, because it will not see the row's later changes.
func (q *query) indexes(row *state.Row) bool {
	return row == nil || slices.ContainsFunc(q.selectors, func(s state.Selector) bool { return s.Matches(row) })
}

func (q *query) matchesKey(key state.Key) bool {
	return (q.name == "" || q.name == key.Name) && (q.namespace == "" || q.namespace == key.Namespace)
}

// matches reports whether the query selects obj, which may be nil.
func (q *query) matches(obj runtime.Object) bool {
	if obj == nil {
		return false
	}
	m, err := meta.Accessor(obj)
	if err != nil || !q.labels.Matches(labels.Set(m.GetLabels())) {
		return false
	}
	if q.fields.Empty() {
		return true
	}
	set := fields.Set{"metadata.name": m.GetName(), "metadata.namespace": m.GetNamespace()}
	if q.res.Stored.Fields != nil {
		maps.Copy(set, q.res.Stored.Fields(obj))
	}
	return q.fields.Matches(set)
}

// rowsAt returns the rows that the query may have selected at index and whose path is not before
// start, sorted by path.
func (q *query) rowsAt(store *state.Store, index uint64, start string) ([]*state.Row, error) {
	rows, err := store.ListAt(index, q.selectors...)
	if err != nil {
		return nil, err
	}
	for _, source := range q.res.Stored.Sources {
		if source.Builtin == nil {
			continue
		}
		stored := make(map[state.Key]bool, len(rows))
		for _, row := range rows {
			stored[row.Key] = true
		}
		for _, row := range source.Builtin() {
			if !stored[row.Key] {
				rows = append(rows, row)
			}
		}
	}
	rows = slices.DeleteFunc(rows, func(row *state.Row) bool {
		return !q.matchesKey(row.Key) || start != "" && pathOf(row.Key) < start
	})
	slices.SortFunc(rows, func(a, b *state.Row) int {
		if a.Key.Namespace != b.Key.Namespace {
			return strings.Compare(a.Key.Namespace+"/", b.Key.Namespace+"/")
		}
		return cmp.Or(strings.Compare(a.Key.Name, b.Key.Name), strings.Compare(a.Key.Kind, b.Key.Kind))
	})
	return rows, nil
}

// pathOf returns the string by which Kubernetes orders the objects of a list.
func pathOf(key state.Key) string {
	if key.Namespace == "" {
		return "/" + key.Name
	}
	return "/" + key.Namespace + "/" + key.Name
}
