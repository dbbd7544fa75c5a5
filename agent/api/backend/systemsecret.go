package backend

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// NewMeta returns the metadata of a new object.
func (s *Server) NewMeta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(s.Cfg.UID()), CreationTimestamp: metav1.NewTime(s.Cfg.Now()).Rfc3339Copy()}
}

// PutSystemSecret returns the operations that write a Secret in the system namespace, and create that
// namespace if necessary.
func (s *Server) PutSystemSecret(name string, data map[string][]byte) (ops []*logv1.Op, err error) {
	stored := s.Cfg.Consensus.Store()
	key := state.Key{Kind: object.KindSecret, Namespace: ingress.SystemNamespace, Name: name}
	if row, exists := stored.Get(state.Key{Kind: object.KindNamespace, Name: key.Namespace}); !exists {
		ns := &corev1.Namespace{ObjectMeta: s.NewMeta("", key.Namespace), Status: corev1.NamespaceStatus{Phase: corev1.NamespaceActive}}
		op, err := object.Put(ns, 0)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	} else if meta, err := object.Meta(row); err != nil || meta.GetDeletionTimestamp() != nil {
		return nil, cmp.Or(err, BadRequest("namespace %s is being deleted; try again when it is gone", key.Namespace))
	}
	secret := &corev1.Secret{ObjectMeta: s.NewMeta(key.Namespace, key.Name), Type: corev1.SecretTypeOpaque}
	var version uint64
	row, exists := stored.Get(key)
	if exists {
		if secret, err = object.OpenSecret(row, s.Cfg.Sealer); err != nil {
			return nil, err
		}
		version = row.Version
	}
	secret.Data = data
	if secret, err = object.SealSecret(secret, row, s.Cfg.Sealer); err != nil {
		return nil, err
	}
	op, err := object.Put(secret, version)
	return append(ops, op), err
}
