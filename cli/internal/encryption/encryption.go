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

// ReadPassphrase reads the file that the flag names, "" without the flag.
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
		return "", clierr.Usage("make one with \"openssl rand -base64 24\"", "%s is empty", name)
	}
	return out, nil
}

// An Encrypter returns what encrypts on its way to a writer.
type Encrypter func(io.Writer) (io.WriteCloser, error)

// FromFlags reads the flags that say how a file is encrypted; nil: it is not.
func FromFlags(c *cli.Context) (Encrypter, error) {
	secret, err := ReadPassphrase(c)
	if err != nil {
		return nil, err
	}
	return New(secret, c.StringSlice("recipient"))
}

// New encrypts with a passphrase or for recipients. It returns nil if there is neither.
func New(secret string, recipients []string) (Encrypter, error) {
	var to []crypt.Recipient
	for _, key := range recipients {
		list, err := crypt.ParseRecipients(strings.NewReader(key))
		if err != nil {
			return nil, clierr.Usage("\"age-keygen\" makes a pair of keys", "%q is no public key of age, which begins with age1", key)
		}
		to = append(to, list...)
	}
	switch {
	case secret != "" && len(to) > 0:
		return nil, clierr.Usage("", "--recipient and --passphrase-file exclude each other")
	case secret != "":
		key, err := crypt.NewScryptRecipient(secret)
		if err != nil {
			return nil, err
		}
		to = append(to, key)
	case len(to) == 0:
		return nil, nil
	}
	return func(w io.Writer) (io.WriteCloser, error) { return crypt.Encrypt(w, to...) }, nil
}

// Keys are the keys that the flags name, parsed and as text for a node.
type Keys struct {
	Parsed               []crypt.Identity
	Identity, Passphrase string
}

// ReadKeys reads the flags that say how a backup is decrypted. Call it once: a file may be a pipe.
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
			return keys, clierr.Usage("\"age-keygen\" makes one", "%s holds no secret key of age, which begins with AGE-SECRET-KEY-", name)
		}
		keys.Parsed = append(keys.Parsed, list...)
	}
	return keys, nil
}

// ageMark begins every file that age has encrypted.
const ageMark = "age-encryption.org/"

// Open reads a file that may be encrypted.
func Open(name string, file io.Reader, keys []crypt.Identity) (io.Reader, error) {
	in := bufio.NewReaderSize(file, 64<<10)
	if head, err := in.Peek(len(ageMark)); err != nil || string(head) != ageMark {
		return in, nil //nolint:nilerr // whoever reads it says what is wrong
	}
	if len(keys) == 0 {
		return nil, clierr.Usage("give --identity-file FILE or --passphrase-file FILE", "%s is encrypted", name)
	}
	out, err := crypt.Decrypt(in, keys...)
	if wrong := (*crypt.NoIdentityMatchError)(nil); errors.As(err, &wrong) {
		return nil, clierr.Failed("", "%s was encrypted for another key", name)
	}
	if err != nil {
		return nil, clierr.Failed("", "%s: %v", name, err)
	}
	return out, nil
}
