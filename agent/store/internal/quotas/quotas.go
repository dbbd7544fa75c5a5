// Package quotas enforces ResourceQuotas and LimitRanges.
package quotas

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Rules checks quotas and limits.
type Rules struct {
	Rows        func() *state.Store
	Definitions *crd.Registry
}

// WithUsage returns a ResourceQuota row with the namespace's current usage filled in. Other rows
// are returned unchanged. The stored status may be a moment older.
func (ru *Rules) WithUsage(row *state.Row) *state.Row {
	if row.Key.Kind != object.KindResourceQuota {
		return row
	}
	q, err := object.Decode[corev1.ResourceQuota](row)
	if err != nil {
		return row
	}
	all, err := lookup.ListWithSet[corev1.ResourceQuota](ru.Rows(), nil, object.KindResourceQuota, q.Namespace)
	if err != nil {
		return row
	}
	pods := quota.NewLedger(q.Namespace, all, quota.Charges(ru.podsIn(q.Namespace)))
	quota.SetUsed(q, pods, func(c quota.Count) int64 { return Counted(ru.Rows(), c, q.Namespace) })
	enc, err := object.Encode(q)
	if err != nil {
		return row
	}
	out := *row
	out.Body = enc.GetBody()
	return &out
}

func (ru *Rules) podsIn(namespace string) iter.Seq[*corev1.Pod] {
	return func(yield func(*corev1.Pod) bool) {
		for _, row := range ru.Rows().List(object.KindPod, namespace, "") {
			if p, err := object.Decode[corev1.Pod](row); err == nil && !yield(p) {
				return
			}
		}
	}
}

// Counted returns a namespace's usage of a quota entry that counts objects.
func Counted(store *state.Store, c quota.Count, namespace string) int64 {
	return sum(c, countedRows(store, c, namespace))
}

// countedRows returns the rows in a namespace that a quota entry counts.
func countedRows(store *state.Store, c quota.Count, namespace string) map[state.Key]*state.Row {
	out := map[state.Key]*state.Row{}
	if c.Group != "" { // the kind of a custom row is PLURAL.GROUP
		for _, row := range store.List(c.Plural+"."+c.Group, namespace, "") {
			out[row.Key] = row
		}
	}
	for name, k := range object.KindsByName {
		if !c.Counts(k) {
			continue
		}
		for _, row := range store.List(name, namespace, "") {
			copied := (name == object.KindConfigMap || name == object.KindSecret) && object.CopyOf(row) != ""
			if !copied && !object.IsBuiltin(row) { // copies that belong to Revisions do not count
				out[row.Key] = row
			}
		}
	}
	return out
}

// countedKind returns the descriptor of a built-in or custom row kind, or nil.
func countedKind(name string) *kind.Kind {
	if object.IsCustom(name) {
		return object.CustomKind(name, metav1.TypeMeta{})
	}
	return object.KindsByName[name]
}

func sum(c quota.Count, rows map[state.Key]*state.Row) (n int64) {
	for _, row := range rows {
		if c.Of == nil {
			n++
		} else if obj, err := object.DecodeAny(row); err == nil {
			n += c.Of(obj)
		}
	}
	return n
}

// CheckCounts rejects operations that would exceed an object count quota. It returns guard
// operations to add to the transaction. The guards ensure that only one of two concurrent
// transactions can commit.
func CheckCounts(store *state.Store, ops []*logv1.Op) (guards []*logv1.Op, err error) {
	touched := map[string]map[string]bool{} // kinds by namespace
	for _, op := range ops {
		if k := op.GetKey(); k.GetNamespace() != "" && op.GetPut() != nil {
			if touched[k.GetNamespace()] == nil {
				touched[k.GetNamespace()] = map[string]bool{}
			}
			touched[k.GetNamespace()][k.GetKind()] = true
		}
	}
	for _, namespace := range slices.Sorted(maps.Keys(touched)) {
		for _, row := range quotasCounting(store, namespace, touched[namespace]) {
			q, err := object.Decode[corev1.ResourceQuota](row)
			if err != nil {
				return nil, err
			}
			grows, err := checkCounts(store, q, ops, touched[namespace])
			if err != nil {
				return nil, err
			}
			changes := slices.ContainsFunc(ops, func(op *logv1.Op) bool { return state.KeyOf(op.GetKey()) == row.Key })
			if !grows || changes {
				continue
			}
			op, err := object.Put(q, row.Version) // the quota is unchanged; the write only increments its version
			if err != nil {
				return nil, err
			}
			guards = append(guards, op)
		}
	}
	return guards, nil
}

// quotasCounting returns the quotas in a namespace that count any of the kinds.
func quotasCounting(store *state.Store, namespace string, kinds map[string]bool) (out []*state.Row) {
	for _, name := range slices.Sorted(maps.Keys(kinds)) {
		k := countedKind(name)
		if k == nil {
			continue
		}
		for _, row := range store.List(object.KindResourceQuota, namespace, quota.CountIndex(k.Plural)) {
			if !slices.Contains(out, row) {
				out = append(out, row)
			}
		}
	}
	return out
}

// checkCounts checks ops against one quota and reports whether they increase its usage.
func checkCounts(store *state.Store, q *corev1.ResourceQuota, ops []*logv1.Op, kinds map[string]bool) (grows bool, err error) {
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		count, ok := quota.CountOf(name)
		if !ok || !slices.ContainsFunc(slices.Collect(maps.Keys(kinds)), func(k string) bool { return countedKind(k) != nil && count.Counts(countedKind(k)) }) {
			continue
		}
		rows := countedRows(store, count, q.Namespace)
		before := sum(count, rows)
		var last *kind.Kind
		for _, op := range ops {
			key := state.KeyOf(op.GetKey())
			k := countedKind(key.Kind)
			switch {
			case key.Namespace != q.Namespace || k == nil || !count.Counts(k):
			case op.GetDelete():
				delete(rows, key)
			case op.GetPut() != nil:
				rows[key] = &state.Row{Key: key, Body: op.GetPut().GetBody()}
				last = k
			}
		}
		after := sum(count, rows)
		hard := q.Spec.Hard[name]
		if after <= before {
			continue
		}
		grows = true
		if after > hard.Value() {
			used, next := quota.CountQuantity(name, before), quota.CountQuantity(name, after)
			reason := fmt.Sprintf("quota %q in namespace %s limits %s to %s, but this request would raise usage to %s (currently %s)", q.Name, q.Namespace, name, hard.String(), next.String(), used.String())
			return false, &reject.Error{
				Reason: reject.Forbidden, Why: reason, Message: reason + "; nothing was changed",
				Hint: fmt.Sprintf(`delete unused objects ("skein get %s -n %s"), or ask a user with the admin role to raise %s in the quota`, last.Plural, q.Namespace, name),
			}
		}
	}
	return grows, nil
}

// WarnUnknownCounts warns about quota entries that do not count any namespaced kind.
func (ru *Rules) WarnUnknownCounts(q *corev1.ResourceQuota) (out []string) {
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		count, counts := quota.CountOf(name)
		if !counts || slices.ContainsFunc(object.Kinds(), func(k object.Kind) bool { return k.Namespaced && count.Counts(&k) }) {
			continue
		}
		if def := ru.Definitions.Current().Named(count.Plural + "." + count.Group); def != nil && def.Namespaced {
			continue
		}
		text := string(name) + " has no effect because there is no namespaced resource with that name"
		suggested, known := object.Lookup(count.Plural)
		if _, _, other := object.Unsupported(count.Plural); !known && !other {
			suggested, known = object.Lookup(object.Nearest(count.Plural))
		}
		if known && suggested.Namespaced {
			text += "; did you mean count/" + suggested.Plural
			if group, _, grouped := strings.Cut(suggested.APIVersion, "/"); grouped {
				text += "." + group
			}
			text += "?"
		}
		out = append(out, text)
	}
	return out
}
