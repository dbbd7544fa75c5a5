package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// DeleteOptions controls how an object is deleted.
type DeleteOptions struct {
	Grace *int64 // termination grace period for Pods, in seconds; nil uses each Pod's own
	// Propagation determines what happens to the object's dependents. If it is empty, the object's
	// finalizers decide, and then Kubernetes' default for the kind.
	Propagation metav1.DeletionPropagation
	UID         string // if set, the object must have this UID
	// Direct skips the kind's own rules for deletion. It is for the commands that manage one kind,
	// and that handle the consequences in Change.Also.
	Direct bool

	contentsFollow bool // the client may delete a Namespace's contents in later requests
}

// namespaceGraceSeconds is how long the contents of a deleted namespace stay untouched if their own
// deletions may follow. "kubectl delete -f" fails if an object of its file is already deleted.
// Kubernetes waits as long.
const namespaceGraceSeconds = 5

// Deletion returns the change that deletes an object. Result.Object is the object's last state, and
// Result.Gone reports whether its row was removed. The row stays while the object has finalizers, a
// Pod is stopping, a claim is in use or a namespace has contents.
func Deletion(key state.Key, opt DeleteOptions) Change {
	return Change{Key: key, MustExist: true, Delete: &opt}
}

// admitDeletion checks the preconditions of a deletion and calls the webhooks.
func (s *Store) admitDeletion(ctx context.Context, w *write) error {
	protected := []string{DefaultNamespace, metav1.NamespaceSystem, metav1.NamespacePublic}
	switch {
	case w.by.ProtectNamespaces && w.Key.Kind == object.KindNamespace && slices.Contains(protected, w.Key.Name):
		return errorf(Forbidden, "", "namespaces %q is forbidden: this namespace may not be deleted", w.Key.Name)
	case w.before == nil:
		return nil
	case w.Delete.UID != "" && w.Delete.UID != w.before.UID:
		return errorf(Conflict, "", "Precondition failed: UID in precondition: %s, UID in object meta: %s", w.Delete.UID, w.before.UID)
	case s.hookWrite(w) == nil:
		return nil
	}
	old, err := s.decodeDeleted(w.before)
	if err == nil {
		_, err = s.callWebhooks(ctx, w, old, nil)
	}
	return err
}

// decodeDeleted returns the object in row, decrypted if possible. A Secret that cannot be decrypted
// can still be deleted.
func (s *Store) decodeDeleted(row *state.Row) (object.Object, error) {
	if unsealed, err := s.Unsealed(row); err == nil {
		row = unsealed
	}
	return object.DecodeAny(row)
}

// planDeletion returns the operations of a deletion, and fills in its result.
func (s *Store) planDeletion(w *write) (ops []*logv1.Op, err error) {
	row := w.before
	out := &w.result
	if row == nil {
		return nil, nil
	}

	out.UID = row.UID
	if out.Action != Pruned {
		out.Action = Deleted
	}
	if row.Key.Kind == object.KindNamespace {
		s.warnUnreachableContents(w)
	}
	if row.Key.Kind == object.KindProjectPlacement {
		if err := s.admitPlacementDeletion(w); err != nil {
			return nil, err
		}
	}
	out.Settles = row.Key.Kind != object.KindPersistentVolume // a volume stays listed while its data is retained
	if row.Key.Kind == object.KindPersistentVolumeClaim {
		user, err := s.podUsingClaim(row.Key)
		if err != nil {
			return nil, err
		}
		out.Settles = user == "" // a claim in use stays until its last Pod is deleted, which may never happen
	}
	if w.Delete.Direct && row.Key.Kind == object.KindNode {
		ops = []*logv1.Op{object.Delete(row.Key, row.Version)} //nolint:forbidigo // a finalizer must not keep a node in the cluster
	} else if w.Delete.Direct {
		ops = []*logv1.Op{object.Remove(row, s.cfg.Now())}
	} else if err = s.checkDeletable(row); err == nil {
		opt := *w.Delete
		opt.contentsFollow = w.by.SeparateRequests
		ops, err = s.PlanRemoval(row, opt)
	}
	if err != nil {
		return nil, err
	}

	w.dirty = len(ops) > 0
	if w.dirty {
		out.Gone = ops[0].GetDelete()
		row = cmp.Or(object.Written(ops[0]), row)
	}
	out.Object, err = s.decodeDeleted(row)
	return ops, err
}

// checkDeletable rejects the deletion of objects that the cluster maintains for their owners.
func (s *Store) checkDeletable(row *state.Row) error {
	if row.Key.Kind == object.KindRevision && !slices.Contains(row.Index, object.IndexUnowned) {
		return errorf(MethodNotAllowed, "", "a %s cannot be deleted directly", singular(row.Key))
	}
	return errors.Join(s.CheckNotRevisionCopy(row), s.checkNotGenerated(row))
}

// PlanRemoval returns the operations that delete the object in a row of any kind. The first one
// applies to that row. If the row of a workload is removed at once, the others include its
// Revisions and Pods. There are no operations if the deletion has already been requested.
func (s *Store) PlanRemoval(row *state.Row, opt DeleteOptions) ([]*logv1.Op, error) {
	grace := int64(-1)
	if opt.Grace != nil {
		grace = *opt.Grace
	}
	if row.Key.Kind == object.KindNamespace {
		grace = 0
		if opt.contentsFollow {
			grace = namespaceGraceSeconds
		}
	}

	policy, err := s.setPropagation(row, opt.Propagation)
	if err != nil {
		return nil, err
	}
	if policy != nil {
		row = object.Written(policy)
	}
	op, err := s.deleteOp(row, grace)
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
		more, err = s.saveNamespaceSettings(row)
	case op.GetDelete() && kind.PodTemplate != nil && kind.Name != object.KindPod:
		more, err = s.deleteOwned(row, grace, 2)
	}
	return append([]*logv1.Op{op}, more...), err
}

// deleteOp returns the operation that deletes an object by the rules of its kind, or nil.
func (s *Store) deleteOp(row *state.Row, grace int64) (*logv1.Op, error) {
	kind, known := object.KindNamed(row.Key.Kind)
	switch {
	case kind.Deletion == object.DeleteInOrder:
		if grace == 0 {
			if op, err := s.freeFromLostNode(row); op != nil || err != nil {
				return op, err
			}
		}
		return deletePod(row, grace, s.cfg.Now())
	case kind.Deletion == object.DeleteContents:
		return deleteNamespace(row, grace, s.cfg.Now())
	case kind.Name == object.KindCustomResourceDefinition:
		return deleteDefinition(row, s.cfg.Now())
	case kind.Name == object.KindPersistentVolumeClaim:
		return s.deleteClaim(row)
	case kind.Name == object.KindPersistentVolume:
		return s.deleteVolume(row, grace)
	case kind.Name == object.KindNode:
		return nil, errorf(MethodNotAllowed, "use \"skein node rm "+row.Key.Name+"\"", "nodes cannot be deleted with this command")
	case known && kind.Deletion == object.DeleteRefused && kind.Name != object.KindRevision:
		return nil, errorf(MethodNotAllowed, "", "a %s cannot be deleted directly", singular(row.Key))
	}
	return object.Remove(row, s.cfg.Now()), nil
}

// PlanFinalized returns the operations that remove the row of an object that has lost its last
// finalizer; see [object.Finalized]. The garbage collector then deletes the object's dependents.
func (s *Store) PlanFinalized(row *state.Row) ([]*logv1.Op, error) {
	claims, err := s.deleteClaims(row)
	return append([]*logv1.Op{object.Delete(row.Key, row.Version)}, claims...), err //nolint:forbidigo // no finalizer is left
}

// deleteOwned deletes the Pods and intermediate controllers of a workload whose row is removed in
// the same transaction. It descends the given number of levels, so a cycle of owners ends. Deeper
// dependents, and those with a second owner, are left to the garbage collector.
func (s *Store) deleteOwned(owner *state.Row, grace int64, levels int) ([]*logv1.Op, error) {
	ops, err := s.deleteClaims(owner)
	if err != nil {
		return nil, err
	}
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil {
			continue
		}
		for _, row := range s.state().List(kind.Name, owner.Key.Namespace, object.OwnerIndex(owner.UID)) {
			if len(object.OwnerUIDs(row)) > 1 {
				continue
			}
			if kind.Name == object.KindPod {
				op, err := deletePod(row, grace, s.cfg.Now())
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
			more, err := s.deleteOwned(row, grace, levels-1)
			if err != nil {
				return nil, err
			}
			ops = append(append(ops, object.Remove(row, s.cfg.Now())), more...)
		}
	}
	return ops, nil
}

// freeFromLostNode returns the operation that force-deletes a Pod whose lost node would otherwise
// have to confirm that the Pod has stopped. It returns nil for other Pods, and an error if the
// Pod's replacement could become a second writer on a volume.
func (s *Store) freeFromLostNode(row *state.Row) (*logv1.Op, error) {
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil || !core.StaysWithNode(pod) || !s.nodeIsLost(pod.Spec.NodeName) {
		return nil, err
	}
	if core.UnfencedVolume(pod) != "" && !core.PodFinished(pod) {
		return nil, errorf(Refused, core.HowToReplace(pod),
			"pod %q may still be running on lost node %s, and a volume must never have two writers; nothing was changed", pod.Name, pod.Spec.NodeName)
	}
	return object.Remove(row, s.cfg.Now()), nil
}

// deletePod marks a Pod for deletion so that its node stops it. An unscheduled Pod is removed
// immediately. A Pod with a grace period of 0 is also removed immediately, unless two instances of
// it must never run at once.
func deletePod(row *state.Row, grace int64, now time.Time) (*logv1.Op, error) {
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
	if row.Key.Name == DefaultNamespace {
		return nil, errorf(Invalid, "", "namespace %q cannot be deleted", DefaultNamespace)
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

// guardNamespaces returns the checks that make a transaction fail if a namespace in which it
// creates an object is deleted first. open is false if such a namespace is already terminating or
// does not exist.
func (s *Store) guardNamespaces(ops []*logv1.Op) (checks []*logv1.Op, open bool) {
	open = true
	seen := map[string]bool{"": true, DefaultNamespace: true}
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
		row, ok := s.state().Get(state.Key{Kind: object.KindNamespace, Name: name})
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
