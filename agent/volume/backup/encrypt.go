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

// workFactor makes trying a passphrase cost 2^15 rounds of scrypt, and 32 MB of memory: the
// usual one takes 256 MB, which a small machine does not have for this.
const workFactor = 15

// maxWorkFactor bounds what a file can make this machine spend, at 256 MB.
const maxWorkFactor = 18

// A witness is a recipient that remembers the key of a file, so that what was encrypted for
// somebody else's key can be read back once, to see that it is whole.
type witness struct {
	age.Recipient
	key []byte
}

func (w *witness) Wrap(key []byte) ([]*age.Stanza, error) {
	w.key = slices.Clone(key)
	return w.Recipient.Wrap(key)
}

// WrapWithLabels passes on what a recipient says of itself, so that none is weakened.
func (w *witness) WrapWithLabels(key []byte) ([]*age.Stanza, []string, error) {
	w.key = slices.Clone(key)
	if r, ok := w.Recipient.(age.RecipientWithLabels); ok {
		return r.WrapWithLabels(key)
	}
	stanzas, err := w.Recipient.Wrap(key)
	return stanzas, nil, err
}

// recipients are for whom a target wants its backups encrypted, none if it does not.
func recipients(t *skeinv1.BackupTarget) ([]age.Recipient, error) {
	if t.GetPassphrase() != "" {
		r, err := age.NewScryptRecipient(t.GetPassphrase())
		if err != nil {
			return nil, fmt.Errorf("the passphrase for backups: %w", err)
		}
		r.SetWorkFactor(workFactor)
		return []age.Recipient{r}, nil
	}
	if len(t.GetRecipients()) == 0 {
		return nil, nil
	}
	list, err := age.ParseRecipients(strings.NewReader(strings.Join(t.GetRecipients(), "\n")))
	if err != nil {
		return nil, errors.New("a recipient for backups is no public key of age, which begins with age1")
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

// keyLabel identifies how a target encrypts the backup with an ID. All passphrases have the same
// label, because a fast hash would make guessing cheap; checkBase decrypts a header instead.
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

// ErrKey says that a backup does not open with the keys that are there.
var ErrKey = errors.New("the backup is encrypted, and its key is missing or another")

// decrypt opens what was encrypted for a target.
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
			return nil, errors.New("the identity is no secret key of age, which begins with AGE-SECRET-KEY-")
		}
		keys = append(keys, list...)
	}
	if len(keys) == 0 {
		return nil, ErrKey
	}
	out, err := age.Decrypt(r, keys...)
	if wrong := (*age.NoIdentityMatchError)(nil); errors.As(err, &wrong) {
		return nil, ErrKey
	}
	return out, err
}
