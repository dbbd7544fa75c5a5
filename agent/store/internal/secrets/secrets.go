// Package secrets encrypts the Secrets that the store writes, and decrypts those that it reads.
package secrets

import (
	"bytes"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// A Keeper encrypts and decrypts Secrets.
type Keeper struct {
	Now    func() time.Time
	Sealer object.Sealer // nil if Secrets are unavailable
}

// ErrNoSealer is returned when this node cannot read or write Secrets.
var ErrNoSealer = errors.New("this node has no encryption key for Secrets")

// Unsealed returns row with its values decrypted if it is a Secret, and unchanged otherwise. The
// result must not be retained, logged or written.
func (k *Keeper) Unsealed(row *state.Row) (*state.Row, error) {
	if row.Key.Kind != object.KindSecret {
		return row, nil
	}
	if k.Sealer == nil {
		return nil, ErrNoSealer
	}
	return object.OpenRow(row, k.Sealer)
}

// Seal replaces the object to store with a copy whose Secret values are encrypted.
func (k *Keeper) Seal(w *request.Write) (err error) {
	secret := w.Next.(*corev1.Secret)
	if k.Sealer == nil {
		return ErrNoSealer
	}
	if err := k.checkKeyPair(w.By, secret, w.Before); err != nil {
		return err
	}
	w.Stored, err = object.SealSecret(secret, w.Before, k.Sealer)
	return err
}

// DecodeDeleted returns the object in row, decrypted if possible. A Secret that cannot be decrypted
// can still be deleted.
func (k *Keeper) DecodeDeleted(row *state.Row) (object.Object, error) {
	if unsealed, err := k.Unsealed(row); err == nil {
		row = unsealed
	}
	return object.DecodeAny(row)
}

// checkKeyPair rejects a TLS Secret whose key does not match its certificate. Earlier releases
// stored such Secrets, so restoring one is allowed, as is a change that leaves the key and the
// certificate as they are.
func (k *Keeper) checkKeyPair(by request.Writer, secret *corev1.Secret, before *state.Row) error {
	if secret.Type != corev1.SecretTypeTLS || by.Exempt(request.RulePolicies) || !ingress.KeyMismatch(secret.Data) {
		return nil
	}
	if before != nil {
		old, err := object.OpenSecret(before, k.Sealer)
		if err != nil {
			return err
		}
		same := func(key string) bool { return bytes.Equal(old.Data[key], secret.Data[key]) }
		if same(corev1.TLSCertKey) && same(corev1.TLSPrivateKeyKey) {
			return nil
		}
	}
	_, problems := ingress.CheckTLSSecret(secret.Data, nil, k.Now())
	return reject.Errorf(reject.Invalid, "set tls.crt to a certificate and tls.key to the matching private key",
		"%s: %s; nothing was changed", describe.Key(object.KeyOf(secret)), problems[0].Message)
}
