package store

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// WithUsage returns a ResourceQuota with what its namespace uses, reckoned from what is there, and
// any other row as it is.
func (s *Store) WithUsage(row *state.Row) *state.Row {
	if row.Key.Kind != object.KindResourceQuota {
		return row
	}
	q, err := object.Decode[corev1.ResourceQuota](row)
	if err != nil {
		return row
	}
	pods := func(yield func(*corev1.Pod) bool) {
		for _, one := range s.state().List(object.KindPod, q.Namespace, "") {
			if p, err := object.Decode[corev1.Pod](one); err == nil && !yield(p) {
				return
			}
		}
	}
	quota.SetUsed(q, pods, func(c quota.Count) int64 { return sum(c, rowsOf(s.state(), c, q.Namespace)) })
	enc, err := object.Encode(q)
	if err != nil {
		return row
	}
	out := *row
	out.Body = enc.GetBody()
	return &out
}

// rowsOf lists the objects of a namespace that a quota counts.
func rowsOf(store *state.Store, c quota.Count, namespace string) map[state.Key]*state.Row {
	out := map[state.Key]*state.Row{}
	for name, k := range object.KindsByName {
		if !c.Counts(k) {
			continue
		}
		for _, row := range store.List(name, namespace, "") {
			copied := (name == object.KindConfigMap || name == object.KindSecret) && object.CopyOf(row) != ""
			if !copied { // what Revisions keep does not count
				out[row.Key] = row
			}
		}
	}
	return out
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

// CheckCounts refuses changes by which a namespace would have more objects than a quota allows. It
// returns what goes into their transaction, so that of two that are made at a time only one passes.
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
		for _, row := range counting(store, namespace, touched[namespace]) {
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
			op, err := object.Put(q, row.Version) // as it is: its version alone is another
			if err != nil {
				return nil, err
			}
			guards = append(guards, op)
		}
	}
	return guards, nil
}

// counting lists the quotas of a namespace that count objects of some kinds.
func counting(store *state.Store, namespace string, kinds map[string]bool) (out []*state.Row) {
	for _, name := range slices.Sorted(maps.Keys(kinds)) {
		k := object.KindsByName[name]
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

// checkCounts looks at one quota, and tells whether the changes take something of it.
func checkCounts(store *state.Store, q *corev1.ResourceQuota, ops []*logv1.Op, kinds map[string]bool) (grows bool, err error) {
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		count, is := quota.CountOf(name)
		if !is || !slices.ContainsFunc(slices.Collect(maps.Keys(kinds)), func(k string) bool { return count.Counts(object.KindsByName[k]) }) {
			continue
		}
		rows := rowsOf(store, count, q.Namespace)
		before := sum(count, rows)
		var last *kind.Kind
		for _, op := range ops {
			key := state.KeyOf(op.GetKey())
			k := object.KindsByName[key.Kind]
			switch {
			case key.Namespace != q.Namespace || k == nil || !count.Counts(k):
			case op.GetDelete():
				delete(rows, key)
			case op.GetPut() != nil:
				rows[key], last = &state.Row{Key: key, Body: op.GetPut().GetBody()}, k
			}
		}
		after, hard := sum(count, rows), q.Spec.Hard[name]
		if after <= before {
			continue
		}
		grows = true
		if after > hard.Value() {
			used, next := quota.CountQuantity(name, before), quota.CountQuantity(name, after)
			why := fmt.Sprintf("quota %q of namespace %s bounds %s at %s, and this would make it %s, from %s", q.Name, q.Namespace, name, hard.String(), next.String(), used.String())
			return false, &Error{
				Reason: Forbidden, Why: why, Message: why + "; nothing was changed",
				Hint: fmt.Sprintf("delete what is not needed (\"skein get %s -n %s\"), or have an administrator raise %s of the quota", last.Plural, q.Namespace, name),
			}
		}
	}
	return grows, nil
}

// tellPods says why the Pods of an object will wait, as its namespace is now: for what LimitRanges do not
// allow, for an amount that a quota bounds and a container does not say, for a class of priority that is
// missing.
func (s *Store) tellPods(all *applySet, i int) ([]string, error) {
	if all.out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	return s.podsWait(all.out.Objects[i], all.manifests)
}

func (s *Store) podsWait(obj object.Object, set []manifest.Manifest) (out []string, err error) {
	template, makes := object.PodTemplateOf(obj)
	if !makes {
		return nil, nil
	}
	namespace, name := obj.GetNamespace(), object.KindOf(obj).Singular+"/"+obj.GetName()
	wait := name + ": its Pods will wait: "
	if template.Path == "" {
		wait = name + ": it will wait: "
	}
	ranges, err := listed[corev1.LimitRange](s, set, object.KindLimitRange, namespace)
	if err != nil {
		return nil, err
	}
	spec := &podOf(namespace, template.Spec, ranges).Spec
	if why := quota.ForbidPod(namespace, spec, ranges); why != "" {
		out = append(out, wait+why)
	}
	quotas, err := listed[corev1.ResourceQuota](s, set, object.KindResourceQuota, namespace)
	if err != nil {
		return nil, err
	}
	takes := quota.Takes(spec)
	for _, q := range quotas {
		bounds := quota.ForPods(q)
		if why := bounds.Missing(namespace, takes); why != "" {
			out = append(out, wait+why)
		}
	}
	if lacks := podspec.Absent(spec); len(lacks) > 0 {
		out = append(out, wait+"no node has "+strings.Join(lacks, " or ")+"; leave that out to run without it")
	}
	if missing := s.missingClass(spec, set); missing != "" {
		out = append(out, wait+missing)
	}
	return out, nil
}
