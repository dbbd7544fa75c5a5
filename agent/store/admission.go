package store

import (
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/consensus/state"
)

// ErrNoSealer is returned when this node cannot read or write Secrets.
var ErrNoSealer = errors.New("this node has no encryption key for Secrets")

// Unsealed returns row with its values decrypted if it is a Secret, and unchanged otherwise. The
// result must not be retained, logged or written.
func (s *Store) Unsealed(row *state.Row) (*state.Row, error) {
	if row.Key.Kind != object.KindSecret {
		return row, nil
	}
	if s.cfg.Sealer == nil {
		return nil, ErrNoSealer
	}
	return object.OpenRow(row, s.cfg.Sealer)
}

// checkWriter rejects a writer that may not change the object.
func (s *Store) checkWriter(w *write) error {
	if err := s.admitRBAC(w.by, w.next, w.before, w.batch.given); err != nil {
		return err
	}
	if err := checkHostVolume(w.by, w.next, w.before); err != nil {
		return err
	}
	return s.checkNewOwners(w.by, w.next, w.before)
}

// seal replaces the object to store with a copy whose Secret values are encrypted.
func (s *Store) seal(w *write) (err error) {
	secret := w.next.(*corev1.Secret)
	if s.cfg.Sealer == nil {
		return ErrNoSealer
	}
	if err := s.checkKeyPair(w.by, secret, w.before); err != nil {
		return err
	}
	w.stored, err = object.SealSecret(secret, w.before, s.cfg.Sealer)
	return err
}

// checkFormat rejects an object of a kind that some node in the cluster does not know.
func (s *Store) checkFormat(obj object.Object) error {
	k := object.KindOf(obj)
	if s.cfg.Format == nil || k.Since <= s.cfg.Format() {
		return nil
	}
	return errorf(Refused,
		"upgrade all nodes, wait a few seconds after the last node is ready, and try again (run \"skein get "+
			"nodes -o wide\" to see their versions)",
		"the kind %s in %s requires stored format %d, but the cluster is at format %d because a node is "+
			"down or runs an older version; nothing was changed",
		k.Name, object.KeyOf(obj), k.Since, s.cfg.Format())
}

// CheckNotRevisionCopy rejects changing or deleting a Revision's copy of a ConfigMap or Secret,
// because the Revision's Pods could not restart without the copy. row may be nil.
func (s *Store) CheckNotRevisionCopy(row *state.Row) error {
	if row == nil || row.Key.Kind != object.KindConfigMap && row.Key.Kind != object.KindSecret {
		return nil
	}
	uid := object.CopyOf(row)
	if uid == "" {
		return nil
	}
	for _, rev := range s.state().List(object.KindRevision, row.Key.Namespace, "") {
		if rev.UID == uid {
			return errorf(Refused, "change the original object instead, to create a new revision",
				"%s %q belongs to revision %s and is deleted only with that revision; nothing was changed", row.Key.Kind, row.Key.Name, rev.Key.Name)
		}
	}
	return nil
}

// checkNamespace returns an error unless the namespace exists or is part of set.
func (s *Store) checkNamespace(ns string, set []manifest.Manifest) error {
	if ns == "" || ns == DefaultNamespace {
		return nil
	}
	key := state.Key{Kind: object.KindNamespace, Name: ns}
	if row, ok := s.state().Get(key); ok {
		obj, err := object.Decode[corev1.Namespace](row)
		if err == nil && obj.DeletionTimestamp != nil {
			return errorf(Refused, "", "namespace %q is being deleted; nothing was changed", ns)
		}
		return err
	}
	for _, m := range set {
		if object.KeyOf(m.Object) == key {
			return nil
		}
	}
	return errorf(NoNamespace, `create it with "skein create namespace `+ns+"\"", "namespace %q not found; nothing was changed", ns)
}

// trackFields records the writer in the managedFields of the object to store. Values that are not
// in w.requested count as filled in by the cluster.
func (s *Store) trackFields(w *write) (err error) {
	old := w.old
	if w.before != w.unsealed { // Secret values are compared in their stored form
		if old, err = decodeLive(w.before); err != nil {
			return err
		}
	}
	return ownership.Record(w.stored, old, w.requested, s.manager(w.by, w.manifest != nil || w.saved != nil))
}

func (s *Store) manager(by Writer, whole bool) ownership.Writer {
	return ownership.Writer{Name: by.Name, Whole: whole, Time: s.cfg.Now()}
}
