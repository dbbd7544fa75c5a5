package backup

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// workFactor sets the cost of one passphrase attempt to 2^15 scrypt iterations and 32 MB of memory.
// The age default needs 256 MB, which is too much for a small node.
const workFactor = 15

// maxWorkFactor limits the memory that decrypting a file can require to 256 MB.
const maxWorkFactor = 18

// keyRecorder wraps a recipient and records the file key. This lets a backup that is encrypted to a
// public key be read back once for verification.
type keyRecorder struct {
	age.Recipient
	key []byte
}

func (w *keyRecorder) Wrap(key []byte) ([]*age.Stanza, error) {
	w.key = slices.Clone(key)
	return w.Recipient.Wrap(key)
}

// WrapWithLabels forwards the recipient's labels, so that age still enforces its restrictions.
func (w *keyRecorder) WrapWithLabels(key []byte) ([]*age.Stanza, []string, error) {
	w.key = slices.Clone(key)
	if r, ok := w.Recipient.(age.RecipientWithLabels); ok {
		return r.WrapWithLabels(key)
	}
	stanzas, err := w.Recipient.Wrap(key)
	return stanzas, nil, err
}

// recipients returns the recipients to which a target's backups are encrypted, or none if they are
// not encrypted.
func recipients(t *skeinv1.BackupTarget) ([]age.Recipient, error) {
	if t.GetPassphrase() != "" {
		r, err := age.NewScryptRecipient(t.GetPassphrase())
		if err != nil {
			return nil, fmt.Errorf("backup passphrase: %w", err)
		}
		r.SetWorkFactor(workFactor)
		return []age.Recipient{r}, nil
	}
	if len(t.GetRecipients()) == 0 {
		return nil, nil
	}
	list, err := age.ParseRecipients(strings.NewReader(strings.Join(t.GetRecipients(), "\n")))
	if err != nil {
		return nil, errors.New("a backup recipient is not an age public key (age1...)")
	}
	return list, nil
}

// encrypt returns a writer that encrypts to w, and a function that flushes it.
func encrypt(w io.Writer, to []age.Recipient) (io.Writer, func() error, error) {
	if len(to) == 0 {
		return w, func() error { return nil }, nil
	}
	sealed, err := age.Encrypt(w, to...)
	if err != nil {
		return nil, nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	return sealed, sealed.Close, nil
}

// keyLabel identifies how a target encrypts the backup with the given ID. All passphrases have the
// same label, because storing a fast hash of a passphrase would make it cheap to guess. To compare
// passphrases, checkBase decrypts a header instead.
func keyLabel(t *skeinv1.BackupTarget, id string) string {
	switch {
	case t.GetPassphrase() != "":
		return "passphrase"
	case len(t.GetRecipients()) > 0:
		keys := slices.Compact(slices.Sorted(slices.Values(t.GetRecipients())))
		return fmt.Sprintf("recipients:%x", sha256.Sum256([]byte(id+"\n"+strings.Join(keys, "\n"))))
	}
	return ""
}

// ErrKey is returned if none of the available keys decrypts a backup.
var ErrKey = errors.New("the backup is encrypted, and the key is missing or wrong")

// decrypt decrypts r with the target's keys.
func decrypt(t *skeinv1.BackupTarget, r io.Reader) (io.Reader, error) {
	var keys []age.Identity
	if t.GetPassphrase() != "" {
		key, err := age.NewScryptIdentity(t.GetPassphrase())
		if err != nil {
			return nil, err
		}
		key.SetMaxWorkFactor(maxWorkFactor)
		keys = append(keys, key)
	}
	if t.GetIdentity() != "" {
		list, err := age.ParseIdentities(strings.NewReader(t.GetIdentity()))
		if err != nil {
			return nil, errors.New("the identity is not an age secret key (AGE-SECRET-KEY-...)")
		}
		keys = append(keys, list...)
	}
	if len(keys) == 0 {
		return nil, ErrKey
	}
	out, err := age.Decrypt(r, keys...)
	if noMatch := (*age.NoIdentityMatchError)(nil); errors.As(err, &noMatch) {
		return nil, ErrKey
	}
	return out, err
}
