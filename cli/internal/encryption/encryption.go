// Package encryption encrypts and decrypts backup files with the keys given on the command line.
package encryption

import (
	"bufio"
	"errors"
	"io"
	"os"
	"strings"

	crypt "filippo.io/age"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

func PassphraseFlag(usage string) cli.Flag {
	return &cli.StringFlag{Name: "passphrase-file", Usage: "`FILE` with the passphrase " + usage}
}

// ReadPassphrase reads the file given by --passphrase-file. It returns "" if the flag is not set.
func ReadPassphrase(c *cli.Context) (string, error) {
	name := c.String("passphrase-file")
	if name == "" {
		return "", nil
	}
	text, err := os.ReadFile(name)
	if err != nil {
		return "", clierr.Unreadable(err)
	}
	out := strings.TrimRight(string(text), "\r\n")
	if out == "" {
		return "", clierr.Usage(`generate a passphrase with "openssl rand -base64 24"`, "%s is empty", name)
	}
	return out, nil
}

// Encrypter wraps a writer so that data written to it is encrypted.
type Encrypter func(io.Writer) (io.WriteCloser, error)

// FromFlags returns the Encrypter that the flags specify, or nil for no encryption.
func FromFlags(c *cli.Context) (Encrypter, error) {
	secret, err := ReadPassphrase(c)
	if err != nil {
		return nil, err
	}
	return New(secret, c.StringSlice("recipient"))
}

// New returns an Encrypter for a passphrase or for recipients, or nil if neither is given.
func New(secret string, recipients []string) (Encrypter, error) {
	var parsed []crypt.Recipient
	for _, key := range recipients {
		list, err := crypt.ParseRecipients(strings.NewReader(key))
		if err != nil {
			return nil, clierr.Usage(`generate a key pair with "age-keygen"`, "%q is not an age public key (age1…)", key)
		}
		parsed = append(parsed, list...)
	}
	switch {
	case secret != "" && len(parsed) > 0:
		return nil, clierr.Usage("", "--recipient and --passphrase-file cannot be used together")
	case secret != "":
		key, err := crypt.NewScryptRecipient(secret)
		if err != nil {
			return nil, err
		}
		parsed = append(parsed, key)
	case len(parsed) == 0:
		return nil, nil
	}
	return func(w io.Writer) (io.WriteCloser, error) { return crypt.Encrypt(w, parsed...) }, nil
}

// Keys holds the decryption keys from the flags. It has them in parsed form, and as text that can
// be sent to a node.
type Keys struct {
	Parsed               []crypt.Identity
	Identity, Passphrase string
}

// ReadKeys reads the decryption keys that the flags specify. Call it only once, because a key file
// may be a pipe.
func ReadKeys(c *cli.Context) (keys Keys, err error) {
	if keys.Passphrase, err = ReadPassphrase(c); err != nil {
		return keys, err
	}
	if keys.Passphrase != "" {
		key, err := crypt.NewScryptIdentity(keys.Passphrase)
		if err != nil {
			return keys, err
		}
		keys.Parsed = append(keys.Parsed, key)
	}
	if name := c.String("identity-file"); name != "" {
		body, err := os.ReadFile(name)
		if err != nil {
			return keys, clierr.Unreadable(err)
		}
		keys.Identity = string(body)
		list, err := crypt.ParseIdentities(strings.NewReader(keys.Identity))
		if err != nil {
			return keys, clierr.Usage(`generate a key with "age-keygen"`, "%s does not contain an age secret key (AGE-SECRET-KEY-…)", name)
		}
		keys.Parsed = append(keys.Parsed, list...)
	}
	return keys, nil
}

// ageHeader is the start of every age-encrypted file.
const ageHeader = "age-encryption.org/"

// Open returns a reader for file, decrypting it if needed.
func Open(name string, file io.Reader, keys []crypt.Identity) (io.Reader, error) {
	in := bufio.NewReaderSize(file, 64<<10)
	if head, err := in.Peek(len(ageHeader)); err != nil || string(head) != ageHeader {
		return in, nil //nolint:nilerr // the caller's next read reports the error
	}
	if len(keys) == 0 {
		return nil, clierr.Usage("use --identity-file FILE or --passphrase-file FILE", "%s is encrypted", name)
	}
	out, err := crypt.Decrypt(in, keys...)
	if noMatch := (*crypt.NoIdentityMatchError)(nil); errors.As(err, &noMatch) {
		return nil, clierr.Failed("", "%s was encrypted with a different key", name)
	}
	if err != nil {
		return nil, clierr.Failed("", "%s: %v", name, err)
	}
	return out, nil
}
