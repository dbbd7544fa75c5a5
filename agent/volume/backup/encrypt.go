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

// parseRecipients returns the recipients to which a target's backups are encrypted, or none if they
// are not encrypted.
func parseRecipients(target *skeinv1.BackupTarget) ([]age.Recipient, error) {
	if target.GetPassphrase() != "" {
		recipient, err := age.NewScryptRecipient(target.GetPassphrase())
		if err != nil {
			return nil, fmt.Errorf("backup passphrase: %w", err)
		}
		recipient.SetWorkFactor(workFactor)
		return []age.Recipient{recipient}, nil
	}

	if len(target.GetRecipients()) == 0 {
		return nil, nil
	}

	lines := strings.Join(target.GetRecipients(), "\n")
	recipients, err := age.ParseRecipients(strings.NewReader(lines))
	if err != nil {
		return nil, errors.New("a backup recipient is not an age public key (age1...)")
	}
	return recipients, nil
}

// encrypt returns a writer that encrypts to w, and a function that flushes it. Without recipients,
// the writer is w.
func encrypt(w io.Writer, recipients []age.Recipient) (plain io.Writer, flush func() error, err error) {
	if len(recipients) == 0 {
		return w, func() error { return nil }, nil
	}

	encrypter, err := age.Encrypt(w, recipients...)
	if err != nil {
		return nil, nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	return encrypter, encrypter.Close, nil
}

// keyFingerprint identifies the keys for which a target encrypts. It must not be stored, because a
// fast hash makes a passphrase cheap to guess.
func keyFingerprint(target *skeinv1.BackupTarget) []byte {
	recipients := slices.Compact(slices.Sorted(slices.Values(target.GetRecipients())))
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", target.GetPassphrase(), recipients))
	return sum[:]
}

// ErrKey is returned if none of the available keys decrypts a backup.
var ErrKey = errors.New("the backup is encrypted, and the key is missing or wrong")

// decrypt decrypts r with the target's keys.
func decrypt(target *skeinv1.BackupTarget, r io.Reader) (io.Reader, error) {
	identities, err := parseIdentities(target)
	if err != nil {
		return nil, err
	}
	if len(identities) == 0 {
		return nil, ErrKey
	}

	plain, err := age.Decrypt(r, identities...)
	var noMatch *age.NoIdentityMatchError
	if errors.As(err, &noMatch) {
		return nil, ErrKey
	}
	return plain, err
}

// parseIdentities returns the keys with which a target can decrypt backups.
func parseIdentities(target *skeinv1.BackupTarget) ([]age.Identity, error) {
	var identities []age.Identity
	if target.GetPassphrase() != "" {
		identity, err := age.NewScryptIdentity(target.GetPassphrase())
		if err != nil {
			return nil, err
		}
		identity.SetMaxWorkFactor(maxWorkFactor)
		identities = append(identities, identity)
	}

	if target.GetIdentity() != "" {
		secretKeys, err := age.ParseIdentities(strings.NewReader(target.GetIdentity()))
		if err != nil {
			return nil, errors.New("the identity is not an age secret key (AGE-SECRET-KEY-...)")
		}
		identities = append(identities, secretKeys...)
	}
	return identities, nil
}
