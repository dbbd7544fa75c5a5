package object

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// Every Secret value in the store and the Raft log is sealed: it consists of sealPrefix followed by
// the value encrypted with the cluster's sealing key. Keys, type and sizes remain readable. A
// sealed value is bound to one key of one Secret and cannot be unsealed for any other.

// sealPrefix starts every sealed value. Encode rejects a Secret that has a value without it.
var sealPrefix = []byte("skein\x00sealed\x01")

// sealOverhead is the number of bytes that sealing adds after the prefix: a version, a nonce and a
// tag.
const sealOverhead = 1 + 12 + 16

// A Sealer encrypts and decrypts values. A value can only be unsealed with the purpose that it was
// sealed with. Only voters hold the key.
type Sealer interface {
	Seal(secret []byte, purpose string) ([]byte, error)
	Unseal(sealed []byte, purpose string) ([]byte, error)
	// Mark returns a deterministic 32-byte keyed hash of secret. Without the key, the hash reveals
	// nothing about secret.
	Mark(secret []byte, purpose string) ([]byte, error)
}

func sealPurpose(namespace, name, key string) string {
	return "secret\x00" + namespace + "\x00" + name + "\x00" + key
}

func sealed(value []byte) bool {
	return bytes.HasPrefix(value, sealPrefix) && len(value) >= len(sealPrefix)+sealOverhead
}

// PlaintextSize returns the length in bytes of a value's plaintext, whether or not the value is
// sealed.
func PlaintextSize(value []byte) int {
	if sealed(value) {
		return len(value) - len(sealPrefix) - sealOverhead
	}
	return len(value)
}

// checkSealed keeps plaintext Secret values out of the Raft log.
func checkSealed(obj Object) error {
	s, ok := obj.(*corev1.Secret)
	if !ok {
		return nil
	}
	if len(s.StringData) > 0 {
		return fmt.Errorf("%s is not sealed", KeyOf(obj))
	}
	for _, v := range s.Data {
		if !sealed(v) {
			return fmt.Errorf("%s is not sealed", KeyOf(obj))
		}
	}
	if value, ok := sealedCopy(s); ok && !sealed(value) {
		return fmt.Errorf("%s is not sealed", KeyOf(obj))
	}
	return nil
}

// lastApplied is the annotation in which kubectl keeps a copy of the manifest. On a Secret it
// contains the values, so it is sealed like one of them, and then encoded as base64. Its name is
// not a valid key in data.
const lastApplied = corev1.LastAppliedConfigAnnotation

// sealedCopy returns the ciphertext in the lastApplied annotation of a stored Secret, and reports
// whether the annotation exists.
func sealedCopy(s *corev1.Secret) ([]byte, bool) {
	text, ok := s.Annotations[lastApplied]
	value, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, ok
	}
	return value, ok
}

// sealValue seals one value. It returns existing if that is a ciphertext of the same value.
func sealValue(sealer Sealer, value, existing []byte, purpose string) ([]byte, error) {
	if sealed(existing) {
		if old, err := sealer.Unseal(existing[len(sealPrefix):], purpose); err == nil && bytes.Equal(old, value) {
			return existing, nil
		}
	}
	ciphertext, err := sealer.Seal(value, purpose)
	return slices.Concat(sealPrefix, ciphertext), err
}

// SealSecret returns a copy of a Secret with its values sealed. before is the Secret's current row,
// or nil. Values that have not changed keep their existing ciphertext.
func SealSecret(s *corev1.Secret, before *state.Row, sealer Sealer) (*corev1.Secret, error) {
	old := &corev1.Secret{}
	var err error
	if before != nil {
		if old, err = Decode[corev1.Secret](before); err != nil {
			return nil, err
		}
	}
	out := *s
	out.Data = make(map[string][]byte, len(s.Data))
	for _, key := range slices.Sorted(maps.Keys(s.Data)) {
		if out.Data[key], err = sealValue(sealer, s.Data[key], old.Data[key], sealPurpose(s.Namespace, s.Name, key)); err != nil {
			return nil, fmt.Errorf("seal %s: %w", KeyOf(s), err)
		}
	}
	if text, ok := s.Annotations[lastApplied]; ok {
		existing, _ := sealedCopy(old)
		value, err := sealValue(sealer, []byte(text), existing, sealPurpose(s.Namespace, s.Name, lastApplied))
		if err != nil {
			return nil, fmt.Errorf("seal %s: %w", KeyOf(s), err)
		}
		out.Annotations = maps.Clone(s.Annotations)
		out.Annotations[lastApplied] = base64.StdEncoding.EncodeToString(value)
	}
	return &out, nil
}

// OpenSecret decodes and decrypts the Secret in a row. It does not modify the row.
func OpenSecret(row *state.Row, sealer Sealer) (*corev1.Secret, error) {
	s, err := Decode[corev1.Secret](row)
	if err != nil {
		return nil, err
	}
	for key, value := range s.Data {
		if !sealed(value) {
			return nil, fmt.Errorf("decrypt %s: the value of %q is not sealed", row.Key, key)
		}
		if s.Data[key], err = sealer.Unseal(value[len(sealPrefix):], sealPurpose(s.Namespace, s.Name, key)); err != nil {
			return nil, fmt.Errorf("decrypt %s: key %q: %w", row.Key, key, err)
		}
	}
	if value, _ := sealedCopy(s); sealed(value) {
		text, err := sealer.Unseal(value[len(sealPrefix):], sealPurpose(s.Namespace, s.Name, lastApplied))
		if err != nil {
			return nil, fmt.Errorf("decrypt %s: annotation %s: %w", row.Key, lastApplied, err)
		}
		s.Annotations[lastApplied] = string(text)
	}
	return s, nil
}

// OpenRow returns a copy of a Secret's row with plaintext values, as users and SealSecret see them.
// Rows of other kinds are returned unchanged. The result must never be stored.
func OpenRow(row *state.Row, sealer Sealer) (*state.Row, error) {
	if row.Key.Kind != KindSecret {
		return row, nil
	}
	s, err := OpenSecret(row, sealer)
	if err != nil {
		return nil, err
	}
	s.ResourceVersion = ""
	s.Data = core.WithoutNullValues(s.Data) // not in OpenSecret, because that would change ContentHash
	body, err := json.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("decrypt %s: %w", row.Key, err)
	}
	out := *row
	out.Body = body
	return &out, nil
}

// Reseal re-encrypts a Secret's row with another sealer. Rows of other kinds are returned
// unchanged.
func Reseal(row *state.Row, from, to Sealer) (*state.Row, error) {
	if row.Key.Kind != KindSecret {
		return row, nil
	}
	plain, err := OpenSecret(row, from)
	if err != nil {
		return nil, err
	}
	sealed, err := SealSecret(plain, nil, to)
	if err != nil {
		return nil, err
	}
	enc, err := Encode(sealed)
	if err != nil {
		return nil, err
	}
	out := *row
	out.Body = enc.GetBody()
	return &out, nil
}
