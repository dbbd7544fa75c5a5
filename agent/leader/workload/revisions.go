package workload

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
)

// Revision is a revision of a workload that owns its Pods directly, including the changes made by
// the current proposal.
type Revision struct {
	*object.Revision
	Version uint64 // 0 if not stored yet
	Changed bool
}

// Revisions is the template history of a workload, oldest first.
type Revisions struct {
	All     []*Revision
	Desired *Revision // matches the current template
	// Reverted is true if the template was changed back to that of an earlier Revision. Desired is
	// then that Revision, with a new number.
	Reverted bool
}

// LoadRevisions reads the Revisions of a workload and adds one for its template if needed.
func LoadRevisions(t *controller.Term, owner object.Object, template *corev1.PodTemplateSpec, now time.Time) (*Revisions, error) {
	out := &Revisions{}
	newest := int64(0)
	for _, row := range t.Store.List(object.KindRevision, owner.GetNamespace(), object.OwnerIndex(string(owner.GetUID()))) {
		rev, err := object.Decode[object.Revision](row)
		if err != nil {
			return nil, err
		}
		out.All = append(out.All, &Revision{Revision: rev, Version: row.Version})
		newest = max(newest, rev.Spec.Number)
	}
	slices.SortFunc(out.All, func(a, b *Revision) int {
		return cmp.Or(cmp.Compare(a.Spec.Number, b.Spec.Number), cmp.Compare(a.Name, b.Name))
	})
	hash := RevisionHash(object.KeyOf(owner).Kind, template)
	name := object.RevisionName(owner.GetName(), hash)
	if i := slices.IndexFunc(out.All, func(r *Revision) bool { return r.Name == name }); i >= 0 {
		out.Desired = out.All[i]
		if out.Desired.Spec.Number < newest {
			out.Desired.Spec.Number = newest + 1
			out.Desired.Changed = true
			out.Reverted = true
			out.All = append(slices.Delete(out.All, i, i+1), out.Desired)
		}
		if cause := owner.GetAnnotations()[object.AnnotationCause]; cause != "" && object.SetCause(out.Desired.Revision, cause) {
			out.Desired.Changed = true
		}
		return out, nil
	}
	out.Desired = &Revision{Changed: true, Revision: &object.Revision{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: owner.GetNamespace(), UID: types.UID(t.UID()), CreationTimestamp: controller.Stamp(now), Generation: 1,
			OwnerReferences: []metav1.OwnerReference{object.ControllerRef(owner)}, Labels: map[string]string{object.LabelTemplateHash: hash},
		},
		Spec: object.RevisionSpec{Number: newest + 1, Template: *template.DeepCopy()},
	}}
	if cause := owner.GetAnnotations()[object.AnnotationCause]; cause != "" {
		out.Desired.Annotations = map[string]string{object.AnnotationCause: cause}
	}
	out.All = append(out.All, out.Desired)
	return out, nil
}

// Named returns the Revision with the given name, or nil.
func (r *Revisions) Named(name string) *Revision {
	if i := slices.IndexFunc(r.All, func(rev *Revision) bool { return rev.Name == name }); i >= 0 {
		return r.All[i]
	}
	return nil
}

// Stable returns the newest Revision other than Desired that has been healthy, or nil.
func (r *Revisions) Stable() *Revision {
	for _, rev := range slices.Backward(r.All) {
		if rev != r.Desired && rev.Status.Healthy != nil {
			return rev
		}
	}
	return nil
}

// Write adds the changed Revisions and their Pod counts to out, and deletes Revisions beyond the
// history limit. Revisions that have an entry in counts are in use and are never deleted.
func (r *Revisions) Write(out *Proposal, counts map[string]object.RevisionStatus, limit *int32) error {
	keep := 10
	if limit != nil {
		keep = int(*limit)
	}
	unused := slices.DeleteFunc(slices.Clone(r.All), func(rev *Revision) bool {
		_, used := counts[rev.Name]
		return used || rev == r.Desired
	})
	trimmed := unused[:max(0, len(unused)-keep)]
	for _, rev := range r.All {
		if slices.Contains(trimmed, rev) {
			out.Ops = append(out.Ops, object.Delete(object.KeyOf(rev.Revision), rev.Version)) //nolint:forbidigo // clients cannot add finalizers to a Revision
			continue
		}
		s := &rev.Status
		c := counts[rev.Name]
		if s.Replicas != c.Replicas || s.ReadyReplicas != c.ReadyReplicas || s.AvailableReplicas != c.AvailableReplicas {
			s.Replicas = c.Replicas
			s.ReadyReplicas = c.ReadyReplicas
			s.AvailableReplicas = c.AvailableReplicas
			rev.Changed = true
		}
		if !rev.Changed {
			continue
		}
		op, err := object.Put(rev.Revision, rev.Version)
		if err != nil {
			return err
		}
		out.Ops = append(out.Ops, op)
	}
	return nil
}

// RevisionHash returns the hash of a template of a workload other than a Deployment. For such a
// workload, pod-template-hash is an ordinary label.
func RevisionHash(kind string, template *corev1.PodTemplateSpec) string {
	return object.RevisionHash(object.TemplateHash(template), []object.RevisionConfig{{Kind: kind, Hash: template.Labels[object.LabelTemplateHash]}})
}
