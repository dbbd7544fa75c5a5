// Package removal plans the deletion of an object by the rules of its kind, with the dependents that
// go in the same transaction.
package removal

import (
	"cmp"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apiregistration"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Planner returns the operations of deletions. It commits nothing.
type Planner struct {
	Rows func() *state.Store
	Now  func() time.Time

	Secrets  Secrets
	Projects Projects
	Network  Network
}

// Secrets decrypts Secrets; see package secrets.
type Secrets interface {
	DecodeDeleted(row *state.Row) (object.Object, error)
}

// Projects protects placements; see package projects.
type Projects interface {
	AdmitPlacementDeletion(w *request.Write) error
}

// Network protects generated endpoints; see package network.
type Network interface {
	CheckNotGenerated(row *state.Row) error
}

// namespaceGraceSeconds is how long the contents of a deleted namespace stay untouched if their own
// deletions may follow. "kubectl delete -f" fails if an object of its file is already deleted.
// Kubernetes waits as long.
const namespaceGraceSeconds = 5

// PlanDeletion returns the operations of a deletion, and fills in its result.
func (p *Planner) PlanDeletion(w *request.Write) (ops []*logv1.Op, err error) {
	row := w.Before
	out := &w.Result
	if row == nil {
		return nil, nil
	}

	out.UID = row.UID
	if out.Action != request.Pruned {
		out.Action = request.Deleted
	}
	if row.Key.Kind == object.KindNamespace {
		p.warnUnreachableContents(w)
	}
	if row.Key.Kind == object.KindProjectPlacement {
		if err := p.Projects.AdmitPlacementDeletion(w); err != nil {
			return nil, err
		}
	}
	out.Settles = row.Key.Kind != object.KindPersistentVolume // a volume stays listed while its data is retained
	if row.Key.Kind == object.KindPersistentVolumeClaim {
		user, err := p.podUsingClaim(row.Key)
		if err != nil {
			return nil, err
		}
		out.Settles = user == "" // a claim in use stays until its last Pod is deleted, which may never happen
	}
	if w.Delete.Direct && row.Key.Kind == object.KindNode {
		ops = []*logv1.Op{object.Delete(row.Key, row.Version)} //nolint:forbidigo // a finalizer must not keep a node in the cluster
	} else if w.Delete.Direct {
		ops = []*logv1.Op{object.Remove(row, p.Now())}
	} else if err = p.checkDeletable(row); err == nil {
		ops, err = p.planRemoval(row, *w.Delete, w.By.SeparateRequests)
	}
	if err != nil {
		return nil, err
	}

	w.Dirty = len(ops) > 0
	if w.Dirty {
		out.Gone = ops[0].GetDelete()
		row = cmp.Or(object.Written(ops[0]), row)
	}
	out.Object, err = p.Secrets.DecodeDeleted(row)
	return ops, err
}

// checkDeletable rejects the deletion of objects that the cluster maintains for their owners.
func (p *Planner) checkDeletable(row *state.Row) error {
	if row.Key.Kind == object.KindRevision && !slices.Contains(row.Index, object.IndexUnowned) {
		return reject.Errorf(reject.MethodNotAllowed, "", "a %s cannot be deleted directly", describe.Singular(row.Key))
	}
	return errors.Join(p.CheckNotRevisionCopy(row), p.Network.CheckNotGenerated(row))
}

// PlanRemoval returns the operations that delete the object in a row of any kind. The first one
// applies to that row. If the row of a workload is removed at once, the others include its
// Revisions and Pods. There are no operations if the deletion has already been requested.
func (p *Planner) PlanRemoval(row *state.Row, opt request.DeleteOptions) ([]*logv1.Op, error) {
	return p.planRemoval(row, opt, false)
}

// planRemoval implements PlanRemoval. contentsFollow is true if the client may delete a Namespace's
// contents in later requests.
func (p *Planner) planRemoval(row *state.Row, opt request.DeleteOptions, contentsFollow bool) ([]*logv1.Op, error) {
	grace := int64(-1)
	if opt.Grace != nil {
		grace = *opt.Grace
	}
	if row.Key.Kind == object.KindNamespace {
		grace = 0
		if contentsFollow {
			grace = namespaceGraceSeconds
		}
	}

	policy, err := p.setPropagation(row, opt.Propagation)
	if err != nil {
		return nil, err
	}
	if policy != nil {
		row = object.Written(policy)
	}
	op, err := p.deleteOp(row, grace)
	if err != nil {
		return nil, err
	}
	if op == nil || op.GetCheck() {
		op = policy
		if op == nil {
			return nil, nil
		}
	}
	var more []*logv1.Op
	switch kind, _ := object.KindNamed(row.Key.Kind); {
	case kind.Deletion == object.DeleteContents:
		more, err = p.saveNamespaceSettings(row)
	case op.GetDelete() && kind.PodTemplate != nil && kind.Name != object.KindPod:
		more, err = p.deleteOwned(row, grace, 2)
	}
	return append([]*logv1.Op{op}, more...), err
}

// deleteOp returns the operation that deletes an object by the rules of its kind, or nil.
func (p *Planner) deleteOp(row *state.Row, grace int64) (*logv1.Op, error) {
	kind, known := object.KindNamed(row.Key.Kind)
	switch {
	case kind.Deletion == object.DeleteInOrder:
		if grace == 0 {
			if op, err := p.freeFromLostNode(row); op != nil || err != nil {
				return op, err
			}
		}
		return DeletePod(row, grace, p.Now())
	case kind.Deletion == object.DeleteContents:
		return deleteNamespace(row, grace, p.Now())
	case kind.Name == object.KindCustomResourceDefinition:
		return deleteDefinition(row, p.Now())
	case kind.Name == object.KindPersistentVolumeClaim:
		return p.deleteClaim(row)
	case kind.Name == object.KindPersistentVolume:
		return p.deleteVolume(row, grace)
	case kind.Name == object.KindNode:
		return nil, reject.Errorf(reject.MethodNotAllowed, "use \"skein node rm "+row.Key.Name+"\"", "nodes cannot be deleted with this command")
	case known && kind.Deletion == object.DeleteRefused && kind.Name != object.KindRevision:
		return nil, reject.Errorf(reject.MethodNotAllowed, "", "a %s cannot be deleted directly", describe.Singular(row.Key))
	}
	return object.Remove(row, p.Now()), nil
}

// PlanFinalized returns the operations that remove the row of an object that has lost its last
// finalizer; see [object.Finalized]. The garbage collector then deletes the object's dependents.
func (p *Planner) PlanFinalized(row *state.Row) ([]*logv1.Op, error) {
	claims, err := p.deleteClaims(row)
	return append([]*logv1.Op{object.Delete(row.Key, row.Version)}, claims...), err //nolint:forbidigo // no finalizer is left
}

// deleteOwned deletes the Pods and intermediate controllers of a workload whose row is removed in
// the same transaction. It descends the given number of levels, so a cycle of owners ends. Deeper
// dependents, and those with a second owner, are left to the garbage collector.
func (p *Planner) deleteOwned(owner *state.Row, grace int64, levels int) ([]*logv1.Op, error) {
	ops, err := p.deleteClaims(owner)
	if err != nil {
		return nil, err
	}
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil {
			continue
		}
		for _, row := range p.Rows().List(kind.Name, owner.Key.Namespace, object.OwnerIndex(owner.UID)) {
			if len(object.OwnerUIDs(row)) > 1 {
				continue
			}
			if kind.Name == object.KindPod {
				op, err := DeletePod(row, grace, p.Now())
				if err != nil {
					return nil, err
				}
				if op != nil {
					ops = append(ops, op)
				}
				continue
			}
			if object.HasFinalizers(row) || levels == 1 {
				continue
			}
			more, err := p.deleteOwned(row, grace, levels-1)
			if err != nil {
				return nil, err
			}
			ops = append(append(ops, object.Remove(row, p.Now())), more...)
		}
	}
	return ops, nil
}

// freeFromLostNode returns the operation that force-deletes a Pod whose lost node would otherwise
// have to confirm that the Pod has stopped. It returns nil for other Pods, and an error if the
// Pod's replacement could become a second writer on a volume.
func (p *Planner) freeFromLostNode(row *state.Row) (*logv1.Op, error) {
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil || !core.StaysWithNode(pod) || !lookup.NodeIsLost(p.Rows(), pod.Spec.NodeName) {
		return nil, err
	}
	if core.UnfencedVolume(pod) != "" && !core.PodFinished(pod) {
		return nil, reject.Errorf(reject.Refused, core.HowToReplace(pod),
			"pod %q may still be running on lost node %s, and a volume must never have two writers; nothing was changed", pod.Name, pod.Spec.NodeName)
	}
	return object.Remove(row, p.Now()), nil
}

// DeletePod marks a Pod for deletion so that its node stops it. An unscheduled Pod is removed
// immediately. A Pod with a grace period of 0 is also removed immediately, unless two instances of
// it must never run at once.
func DeletePod(row *state.Row, grace int64, now time.Time) (*logv1.Op, error) {
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return nil, err
	}
	owner := object.BuiltinController(pod)
	atMostOnce := core.Exclusive(pod.Annotations) || owner != nil && owner.Kind == object.KindStatefulSet // its node must confirm that it stopped, or its lease must expire
	if pod.Spec.NodeName == "" || core.PodStopped(pod) || grace == 0 && !atMostOnce {
		return object.Remove(row, now), nil
	}
	if grace < 0 {
		grace = 30
		if s := pod.Spec.TerminationGracePeriodSeconds; s != nil {
			grace = *s
		}
	}
	if old := pod.DeletionGracePeriodSeconds; pod.DeletionTimestamp != nil && old != nil && *old <= grace {
		return nil, nil // already terminating with a grace period at least as short
	}
	if pod.DeletionTimestamp == nil && pod.Generation > 0 {
		pod.Generation++
	}
	deadline := metav1.Time{Time: now.Add(time.Duration(grace) * time.Second).Truncate(time.Second)}
	if pod.DeletionTimestamp == nil || deadline.Before(pod.DeletionTimestamp) {
		pod.DeletionTimestamp = &deadline
	}
	pod.DeletionGracePeriodSeconds = &grace
	return object.Put(pod, row.Version)
}

// deleteNamespace marks a namespace as terminating. The garbage collector starts to empty it after
// grace seconds.
func deleteNamespace(row *state.Row, grace int64, now time.Time) (*logv1.Op, error) {
	if row.Key.Name == metav1.NamespaceDefault {
		return nil, reject.Errorf(reject.Invalid, "", "namespace %q cannot be deleted", metav1.NamespaceDefault)
	}
	ns, err := object.Decode[corev1.Namespace](row)
	if err != nil {
		return nil, err
	}
	if ns.DeletionTimestamp != nil {
		return nil, nil
	}
	ns.DeletionTimestamp = &metav1.Time{Time: now.Truncate(time.Second)}
	ns.Status.Phase = corev1.NamespaceTerminating
	if grace > 0 { // a grace period of 0 would mean that only finalizers remain
		ns.DeletionGracePeriodSeconds = &grace
	}
	return object.Put(ns, row.Version)
}

// GuardNamespaces returns the checks that make a transaction fail if a namespace in which it
// creates an object is deleted first. open is false if such a namespace is already terminating or
// does not exist.
func (p *Planner) GuardNamespaces(ops []*logv1.Op) (checks []*logv1.Op, open bool) {
	open = true
	seen := map[string]bool{"": true, metav1.NamespaceDefault: true}
	for _, op := range ops {
		if key := op.GetKey(); key.GetKind() == object.KindNamespace {
			seen[key.GetName()] = true // the transaction already depends on this row
		}
	}
	for _, op := range ops {
		name := op.GetKey().GetNamespace()
		if op.GetPut() == nil || op.GetExpect() != 0 || seen[name] {
			continue
		}
		seen[name] = true
		row, ok := p.Rows().Get(state.Key{Kind: object.KindNamespace, Name: name})
		if !ok {
			open = false
			continue
		}
		if ns, err := object.Meta(row); err != nil || ns.GetDeletionTimestamp() != nil {
			open = false
		}
		checks = append(checks, object.Check(row.Key, row.Version))
	}
	return checks, open
}

// CheckNotRevisionCopy rejects changing or deleting a Revision's copy of a ConfigMap or Secret,
// because the Revision's Pods could not restart without the copy. row may be nil.
func (p *Planner) CheckNotRevisionCopy(row *state.Row) error {
	if row == nil || row.Key.Kind != object.KindConfigMap && row.Key.Kind != object.KindSecret {
		return nil
	}
	uid := object.CopyOf(row)
	if uid == "" {
		return nil
	}
	for _, rev := range p.Rows().List(object.KindRevision, row.Key.Namespace, "") {
		if rev.UID == uid {
			return reject.Errorf(reject.Refused, "change the original object instead, to create a new revision",
				"%s %q belongs to revision %s and is deleted only with that revision; nothing was changed", row.Key.Kind, row.Key.Name, rev.Key.Name)
		}
	}
	return nil
}

// warnUnreachableContents warns that the deletion of a namespace cannot include the objects of the
// aggregated APIs that are down.
func (p *Planner) warnUnreachableContents(w *request.Write) {
	for _, row := range p.Rows().List(object.KindAPIService, "", "") {
		if api, err := object.Decode[apiregistration.APIService](row); err == nil && apiregistration.Outage(api) != "" {
			w.Result.Warnings = append(w.Result.Warnings, "apiservice/"+api.Name+" is unavailable, so any objects that its server stores for namespace "+w.Key.Name+" may remain")
		}
	}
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
