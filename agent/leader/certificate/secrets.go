package certificate

import (
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/certificate/acmeclient"
	"github.com/skein-dev/skein/agent/leader/certificate/localca"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Keys of a certificate's Secret, in addition to tls.crt and tls.key.
const (
	keyHost      = "host"
	keyDirectory = "directory" // absent for the local CA
	keyCA        = "ca.crt"    // only for the local CA
)

// A storedCert is a certificate as read from its Secret.
type storedCert struct {
	leaf      *x509.Certificate
	directory string
	ca        string
}

// parseStored returns nil if data holds no usable certificate.
func parseStored(data map[string][]byte, now time.Time) *storedCert {
	leaf, _ := ingress.CheckTLSSecret(data, nil, now)
	if leaf == nil {
		return nil
	}
	return &storedCert{leaf: leaf, directory: string(data[keyDirectory]), ca: string(data[keyCA])}
}

func secretKey(name string) state.Key {
	return state.Key{Kind: object.KindSecret, Namespace: ingress.SystemNamespace, Name: name}
}

func (m *Manager) open(row *state.Row) (map[string][]byte, error) {
	secret, err := object.OpenSecret(row, m.Sealer)
	if err != nil {
		return nil, err
	}
	return secret.Data, nil
}

func (m *Manager) newMeta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(m.UID()), CreationTimestamp: controller.Stamp(m.Now())}
}

// ensureNamespace returns an operation that creates the system namespace or checks that it is
// still usable.
func (m *Manager) ensureNamespace() (*logv1.Op, error) {
	row, ok := m.Store.Get(state.Key{Kind: object.KindNamespace, Name: ingress.SystemNamespace})
	if !ok {
		return object.Put(&corev1.Namespace{
			ObjectMeta: m.newMeta("", ingress.SystemNamespace), Status: corev1.NamespaceStatus{Phase: corev1.NamespaceActive},
		}, 0)
	}
	ns, err := object.Decode[corev1.Namespace](row)
	if err != nil {
		return nil, err
	}
	if ns.DeletionTimestamp != nil {
		return nil, errors.New("namespace " + ingress.SystemNamespace + " is being deleted")
	}
	return object.Check(row.Key, row.Version), nil
}

// putSecret returns the operations that write a Secret. before is its current row, or nil.
func (m *Manager) putSecret(name string, data map[string][]byte, before *state.Row) ([]*logv1.Op, error) {
	namespace, err := m.ensureNamespace()
	if err != nil {
		return nil, err
	}
	secret := &corev1.Secret{ObjectMeta: m.newMeta(ingress.SystemNamespace, name), Type: corev1.SecretTypeOpaque, Data: data}
	if data[corev1.TLSCertKey] != nil {
		secret.Type = corev1.SecretTypeTLS
	}
	var version uint64
	if before != nil {
		old, err := object.Decode[corev1.Secret](before)
		if err != nil {
			return nil, err
		}
		secret.ObjectMeta = old.ObjectMeta
		version = before.Version
	}
	if secret, err = object.SealSecret(secret, nil, m.Sealer); err != nil {
		return nil, err
	}
	op, err := object.Put(secret, version)
	return []*logv1.Op{namespace, op}, err
}

// loadOrCreate returns the data of a Secret that workers share, and creates the Secret if
// necessary. If two workers create it at once, the first commit wins.
func (m *Manager) loadOrCreate(ctx context.Context, name string, create func() (map[string][]byte, error)) (data map[string][]byte, err error) {
	_, err = m.commit(ctx, func() ([]*logv1.Op, error) {
		var err error
		if row, ok := m.Store.Get(secretKey(name)); ok {
			data, err = m.open(row)
			return nil, err
		}
		if data, err = create(); err != nil {
			return nil, err
		}
		return m.putSecret(name, data, nil)
	})
	return data, err
}

// localCA returns the cluster's CA, and creates it on first use. It never replaces an existing CA,
// because clients are configured to trust that CA.
func (m *Manager) localCA(ctx context.Context) (*localca.CA, error) {
	data, err := m.loadOrCreate(ctx, ingress.CASecret, func() (map[string][]byte, error) {
		cert, key, err := localca.Generate(m.Now())
		return map[string][]byte{corev1.TLSCertKey: cert, corev1.TLSPrivateKeyKey: key}, err
	})
	if err != nil {
		return nil, err
	}
	ca, err := localca.Load(data[corev1.TLSCertKey], data[corev1.TLSPrivateKeyKey])
	if err == nil && m.Now().After(ca.Certificate.NotAfter) {
		err = errors.New("the certificate has expired")
	}
	if err != nil {
		return nil, invalidSecret(ingress.CASecret, err)
	}
	return ca, nil
}

// accountKey returns the key that identifies the cluster to ACME CAs, and creates it on first use.
// Each external account has its own key, because the binding of an ACME account cannot be changed.
func (m *Manager) accountKey(ctx context.Context, binding ingress.AccountBinding) (crypto.Signer, error) {
	name := ingress.AccountSecret
	if binding.KeyID != "" {
		sum := sha256.Sum256([]byte(binding.KeyID))
		name = fmt.Sprintf("%s-%x", name, sum[:8])
	}
	data, err := m.loadOrCreate(ctx, name, func() (map[string][]byte, error) {
		_, key, err := localca.NewKey()
		return map[string][]byte{corev1.TLSPrivateKeyKey: key}, err
	})
	if err != nil {
		return nil, err
	}
	key, err := ingress.ParseKey(data[corev1.TLSPrivateKeyKey])
	if err != nil {
		return nil, invalidSecret(name, fmt.Errorf("tls.key %w", err))
	}
	return key, nil
}

// binding returns the credentials of an external account, or nil if b is the zero value.
func (m *Manager) binding(b ingress.AccountBinding) (*acmeclient.Binding, error) {
	if b.KeyID == "" {
		return nil, nil
	}
	subject := "secret " + ingress.SystemNamespace + "/" + b.SecretName + " of the external account binding"
	row, ok := m.Store.Get(secretKey(b.SecretName))
	if !ok {
		return nil, errors.New(subject + " does not exist")
	}
	data, err := m.open(row)
	if err != nil {
		return nil, err
	}
	// CAs show the key in either alphabet of base64, with or without padding.
	text := strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(strings.TrimSpace(string(data[ingress.KeyHMAC])))
	key, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(key) == 0 {
		return nil, fmt.Errorf("%s must have the key %s, with the HMAC key in base64", subject, ingress.KeyHMAC)
	}
	return &acmeclient.Binding{KeyID: b.KeyID, Key: key}, nil
}

func invalidSecret(name string, err error) error {
	return fmt.Errorf("secret %s/%s is invalid (delete it to create a new one): %w", ingress.SystemNamespace, name, err)
}

// commit commits the operations that plan returns, and plans again after a conflict. It returns the
// log index, or 0 if there are no operations.
func (m *Manager) commit(ctx context.Context, plan func() ([]*logv1.Op, error)) (uint64, error) {
	for try := 0; ; try++ {
		ops, err := plan()
		if err != nil || len(ops) == 0 {
			return 0, err
		}
		index, err := m.Consensus.Commit(ctx, &logv1.Txn{Ops: ops})
		if !controller.IsConflict(err) || try == 10 {
			return index, err
		}
	}
}
