package store

import (
	"bytes"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

// checkKeyPair rejects a TLS Secret whose key does not match its certificate. Earlier releases
// stored such Secrets, so restoring one is allowed, as is a change that leaves the key and the
// certificate as they are.
func (s *Store) checkKeyPair(by Writer, secret *corev1.Secret, before *state.Row) error {
	if secret.Type != corev1.SecretTypeTLS || by.exempt(rulePolicies) || !ingress.KeyMismatch(secret.Data) {
		return nil
	}
	if before != nil {
		old, err := object.OpenSecret(before, s.cfg.Sealer)
		if err != nil {
			return err
		}
		same := func(key string) bool { return bytes.Equal(old.Data[key], secret.Data[key]) }
		if same(corev1.TLSCertKey) && same(corev1.TLSPrivateKeyKey) {
			return nil
		}
	}
	_, problems := ingress.CheckTLSSecret(secret.Data, nil, s.cfg.Now())
	return errorf(Invalid, "set tls.crt to a certificate and tls.key to the matching private key",
		"%s: %s; nothing was changed", describeKey(object.KeyOf(secret)), problems[0].Message)
}
