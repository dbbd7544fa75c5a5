package clusterbackup

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
)

// A Key is the backup key in the form that is needed to write a backup. It cannot decrypt a backup
// without the user's passphrase or identity.
type Key struct {
	Recipient string `json:"recipient"` // the public key
	Encrypted []byte `json:"encrypted"` // the encrypted private key, as stored in key.txt.age
}

// NewKey generates a backup key and protects its private half with encrypt.
func NewKey(encrypt func(io.Writer) (io.WriteCloser, error)) (Key, error) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return Key{}, fmt.Errorf("generate the backup key: %w", err)
	}
	var encrypted bytes.Buffer
	w, err := encrypt(&encrypted)
	if err == nil {
		_, err = fmt.Fprintln(w, identity)
		err = errors.Join(err, w.Close())
	}
	if err != nil {
		return Key{}, fmt.Errorf("encrypt the backup key: %w", err)
	}
	return Key{Recipient: identity.Recipient().String(), Encrypted: encrypted.Bytes()}, nil
}

// Validate checks a Key that another program has sent.
func (k Key) Validate() error {
	const maxEncrypted = 256 << 10
	if _, err := age.ParseX25519Recipient(k.Recipient); err != nil {
		return errors.New("the backup key has no valid recipient")
	}
	if _, err := age.ExtractHeader(bytes.NewReader(k.Encrypted)); err != nil || len(k.Encrypted) > maxEncrypted {
		return errors.New("the backup key is not encrypted with age")
	}
	return nil
}

// ErrWrongKey reports that a backup was encrypted for another passphrase or recipient.
var ErrWrongKey = errors.New("wrong passphrase or identity")

func decryptKey(id string, encrypted []byte, identities []age.Identity) ([]age.Identity, error) {
	r, err := age.Decrypt(bytes.NewReader(encrypted), identities...)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return nil, fmt.Errorf("decrypt backup %s: %w", id, ErrWrongKey)
	}
	var key []age.Identity
	if err == nil {
		key, err = age.ParseIdentities(r)
	}
	if err != nil {
		return nil, damaged(id, "%s: %v", keyFile, err)
	}
	return key, nil
}
