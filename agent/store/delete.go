package store

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Delete deletes an object and everything it owns. grace is the termination grace period for Pods,
// in seconds. If grace is negative, each Pod's own grace period applies.
func (s *Store) Delete(ctx context.Context, kind object.Kind, namespace, name string, grace int64) (Result, error) {
	out := Result{Key: state.Key{Kind: kind.Name, Namespace: namespace, Name: name}, Action: Deleted, Settles: true}
	var err error
	out.Settles = kind.Name != object.KindPersistentVolume // a volume stays listed while its data is retained
	out.Version, err = s.Commit(ctx, func() (*logv1.Txn, error) {
		row, err := s.Get(kind, namespace, name, name)
		if err != nil {
			return nil, err
		}
		out.UID = row.UID
		if kind.Name == object.KindPersistentVolumeClaim {
			user, err := s.podUsingClaim(row.Key)
			if err != nil {
				return nil, err
			}
			out.Settles = user == "" // a claim in use stays until its last Pod is deleted, which may never happen
		}
		return s.deleteTxn(row, grace)
	})
	return out, err
}

// deleteTxn returns the transaction that deletes one object. For a Deployment it includes the
// Revisions and Pods.
func (s *Store) deleteTxn(row *state.Row, grace int64) (*logv1.Txn, error) {
	if err := errors.Join(s.CheckNotRevisionCopy(row), s.checkNotGenerated(row)); err != nil {
		return nil, err
	}
	txn := &logv1.Txn{}
	kind, _ := object.KindNamed(row.Key.Kind)
	switch kind.Deletion {
	case object.DeleteInOrder:
		if grace == 0 {
			if err := s.checkForceDelete(row); err != nil {
				return nil, err
			}
		}
		op, err := deletePod(row, grace, s.cfg.Now())
		if err != nil {
			return nil, err
		}
		if op != nil {
			txn.Ops = append(txn.Ops, op)
		}
	case object.DeleteOwned:
		txn.Ops = append(txn.Ops, object.Delete(row.Key, row.Version))
		ops, err := s.deleteOwned(row, grace)
		if err != nil {
			return nil, err
		}
		txn.Ops = append(txn.Ops, ops...)
		if ops, err = s.deleteClaims(row); err != nil {
			return nil, err
		}
		txn.Ops = append(txn.Ops, ops...)
	case object.DeleteContents:
		op, err := deleteNamespace(row, s.cfg.Now())
		if err != nil {
			return nil, err
		}
		ops, err := s.saveNamespaceSettings(row)
		if err != nil {
			return nil, err
		}
		txn.Ops = append(append(txn.Ops, op), ops...)
	case object.DeleteAtOnce:
		if kind.Name == object.KindPersistentVolumeClaim {
			op, err := s.deleteClaim(row)
			if op != nil {
				txn.Ops = append(txn.Ops, op)
			}
			return txn, err
		}
		txn.Ops = append(txn.Ops, object.Delete(row.Key, row.Version))
	default:
		if kind.Name == object.KindPersistentVolume {
			op, err := s.deleteVolume(row, grace)
			if op != nil {
				txn.Ops = append(txn.Ops, op)
			}
			return txn, err
		}
		if kind.Name == object.KindNode {
			return nil, errorf(MethodNotAllowed, "use \"skein node rm "+row.Key.Name+"\"", "nodes cannot be deleted with this command")
		}
		return nil, errorf(MethodNotAllowed, "", "a %s cannot be deleted directly", singular(row.Key))
	}
	return txn, nil
}

// deleteOwned deletes the Pods that owner owns, and any intermediate controllers.
func (s *Store) deleteOwned(owner *state.Row, grace int64) ([]*logv1.Op, error) {
	var ops []*logv1.Op
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil {
			continue
		}
		for _, row := range s.state().List(kind.Name, owner.Key.Namespace, object.OwnerIndex(owner.UID)) {
			if kind.Name != object.KindPod {
				more, err := s.deleteOwned(row, grace)
				if err != nil {
					return nil, err
				}
				ops = append(append(ops, object.Delete(row.Key, row.Version)), more...)
				continue
			}
			op, err := deletePod(row, grace, s.cfg.Now())
			if err != nil {
				return nil, err
			}
			if op != nil {
				ops = append(ops, op)
			}
		}
	}
	return ops, nil
}

// checkForceDelete rejects force-deleting a Pod that may still be running on a lost node. The check
// applies to Pods for which only the node can confirm that they have stopped.
func (s *Store) checkForceDelete(row *state.Row) error {
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil || !core.StaysWithNode(pod) || core.PodFinished(pod) {
		return err
	}
	nodeRow, ok := s.state().Get(state.Key{Kind: object.KindNode, Name: pod.Spec.NodeName})
	if !ok {
		return nil
	}
	node, err := object.Decode[corev1.Node](nodeRow)
	if err != nil || !core.NodeLost(node) {
		return err
	}
	return errorf(Refused, core.HowToReplace(pod),
		"pod %q may still be running on lost node %s, and two instances must never run at once; nothing was changed", pod.Name, node.Name)
}

// deletePod marks a Pod for deletion so that its node stops it. An unscheduled Pod is removed
// immediately. A Pod with a grace period of 0 is also removed immediately, unless two instances of
// it must never run at once.
func deletePod(row *state.Row, grace int64, now time.Time) (*logv1.Op, error) {
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return nil, err
	}
	owner := metav1.GetControllerOf(pod)
	atMostOnce := core.Exclusive(pod.Annotations) || owner != nil && owner.Kind == object.KindStatefulSet // its node must confirm that it stopped, or its lease must expire
	if pod.Spec.NodeName == "" || grace == 0 && !atMostOnce {
		return object.Delete(row.Key, row.Version), nil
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
	deadline := metav1.Time{Time: now.Add(time.Duration(grace) * time.Second).Truncate(time.Second)}
	if pod.DeletionTimestamp == nil || deadline.Before(pod.DeletionTimestamp) {
		pod.DeletionTimestamp = &deadline
	}
	pod.DeletionGracePeriodSeconds = &grace
	return object.Put(pod, row.Version)
}

func deleteNamespace(row *state.Row, now time.Time) (*logv1.Op, error) {
	if row.Key.Name == DefaultNamespace {
		return nil, errorf(Invalid, "", "namespace %q cannot be deleted", DefaultNamespace)
	}
	ns, err := object.Decode[corev1.Namespace](row)
	if err != nil {
		return nil, err
	}
	if ns.DeletionTimestamp == nil {
		ns.DeletionTimestamp = &metav1.Time{Time: now.Truncate(time.Second)}
	}
	ns.Status.Phase = corev1.NamespaceTerminating
	return object.Put(ns, row.Version)
}
