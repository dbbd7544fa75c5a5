package store

import (
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// ErrNoSealer says that Secrets can be neither read nor written here.
var ErrNoSealer = errors.New("this node holds no sealing key")

// Unsealed returns a row with the values of a Secret in clear, any other as it is.
// It must not be kept, logged or written.
func (s *Store) Unsealed(row *state.Row) (*state.Row, error) {
	if row.Key.Kind != object.KindSecret {
		return row, nil
	}
	if s.cfg.Sealer == nil {
		return nil, ErrNoSealer
	}
	return object.OpenRow(row, s.cfg.Sealer)
}

// admit is the last look at an object that somebody writes, and the operation that writes
// it over before, nil for a new one. set are the objects of the same manifest; nil where
// the change comes beside the manifests. asked is obj without what the cluster filled in, or nil.
func (s *Store) admit(by Writer, obj, asked object.Object, before *state.Row, set []manifest.Manifest) (*logv1.Op, error) {
	if err := s.checkFormat(obj); err != nil {
		return nil, err
	}
	if object.KindOf(obj).Writer == object.RoleAdmin && by.Denied != nil {
		return nil, by.Denied
	}
	if err := checkPolicyChange(by, obj, before); err != nil {
		return nil, err
	}
	if err := s.checkPodSecurity(obj, set); err != nil {
		return nil, err
	}
	if !by.restoring {
		if err := s.checkLimits(obj, before, set); err != nil {
			return nil, err
		}
	}
	if err := s.CheckNotKept(before); err != nil {
		return nil, err
	}
	if err := keepVolumeAnnotations(obj, before); err != nil {
		return nil, err
	}
	if err := s.checkGrowth(obj, before); err != nil {
		return nil, err
	}
	if err := s.notePodAddresses(obj); err != nil {
		return nil, err
	}
	expect := uint64(0)
	if before != nil {
		expect = before.Version
	}
	if secret, ok := obj.(*corev1.Secret); ok {
		if s.cfg.Sealer == nil {
			return nil, ErrNoSealer
		}
		sealed, err := object.SealSecret(secret, before, s.cfg.Sealer)
		if err != nil {
			return nil, err
		}
		obj = sealed
	}
	if svc, ok := obj.(*corev1.Service); ok {
		if err := s.serviceIPs.allocate(svc); err != nil {
			return nil, err
		}
	}
	if err := s.trackFields(by, obj, asked, before, set != nil); err != nil {
		return nil, err
	}
	return object.Put(obj, expect)
}

// checkFormat refuses what a member of the cluster would misread.
func (s *Store) checkFormat(obj object.Object) error {
	if s.cfg.Format == nil {
		return nil
	}
	need, because, err := object.Format(obj)
	if err != nil {
		return err
	}
	if have := s.cfg.Format(); need > have {
		return errorf(Refused,
			"upgrade every node, and try again a few seconds after the last of them is back (\"skein get nodes -o wide\" shows their versions)",
			"%s of %s needs format %d, and the cluster has %d: a node is away or has an older build; nothing was changed",
			because, object.KeyOf(obj), need, have)
	}
	return nil
}

// checkPolicyChange lets only administrators say what the Pods of a namespace may do
// to their machines.
func checkPolicyChange(by Writer, obj object.Object, before *state.Row) error {
	ns, ok := obj.(*corev1.Namespace)
	if !ok {
		return nil
	}
	var old *corev1.Namespace
	if before != nil {
		var err error
		if old, err = object.Decode[corev1.Namespace](before); err != nil {
			return err
		}
	}
	if object.SamePolicies(ns, old) {
		return nil
	}
	return by.Denied
}

// checkPodSecurity refuses what the namespace of a Pod does not allow. The node looks
// again at what it is about to run.
func (s *Store) checkPodSecurity(obj object.Object, set []manifest.Manifest) error {
	wants := object.PrivilegesOf(obj)
	if len(wants) == 0 {
		return nil
	}
	key := state.Key{Kind: object.KindNamespace, Name: obj.GetNamespace()}
	var ns *corev1.Namespace
	if row, ok := s.state().Get(key); ok {
		var err error
		if ns, err = object.Decode[corev1.Namespace](row); err != nil {
			return err
		}
	}
	for _, m := range set {
		if given, ok := m.Object.(*corev1.Namespace); ok && m.Key() == key {
			ns = given
		}
	}
	var lacks []lack
	for _, w := range wants {
		if !w.AllowedBy(ns) {
			lacks = append(lacks, lack{Privilege: w, of: object.KeyOf(obj)})
		}
	}
	if len(lacks) == 0 {
		return nil
	}
	return lacking(lacks)[0] // of one namespace
}

// CheckNotKept refuses to change or delete the copy of a ConfigMap or Secret that a
// Revision keeps: its Pods would not start again. row may be nil.
func (s *Store) CheckNotKept(row *state.Row) error {
	if row == nil || row.Key.Kind != object.KindConfigMap && row.Key.Kind != object.KindSecret {
		return nil
	}
	uid := object.CopyOf(row)
	if uid == "" {
		return nil
	}
	for _, rev := range s.state().List(object.KindRevision, row.Key.Namespace, "") {
		if rev.UID == uid {
			return errorf(Refused, "change the one that it was copied from: that makes a new revision",
				"%s %q is kept with revision %s, and goes with it; nothing was changed", row.Key.Kind, row.Key.Name, rev.Key.Name)
		}
	}
	return nil
}

// checkNamespace refuses objects in a namespace that neither is there nor comes
// with them.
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
	return errorf(NoNamespace, "make it with \"skein create namespace "+ns+"\"", "namespace %q not found; nothing was changed", ns)
}

// trackFields notes in obj who changes it, before it is written over a row, nil for a new
// one. Of what asked lacks, the cluster has filled it in.
func (s *Store) trackFields(by Writer, obj, asked object.Object, before *state.Row, whole bool) error { //nolint:revive // whole is a fact, not a mode
	var old object.Object
	if before != nil {
		var err error
		if old, err = object.DecodeAny(before); err != nil {
			return err
		}
		object.Default(old)
	}
	return manifest.Sign(obj, old, asked, s.manager(by, whole))
}

func (s *Store) manager(by Writer, whole bool) manifest.Writer { //nolint:revive // likewise
	return manifest.Writer{Name: by.Name, Whole: whole, Time: s.cfg.Now()}
}
