package release

import (
	"errors"
	"os"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

const hintKeyFile = `pass the signer's .pub file, which has a line such as "ssh-ed25519 AAAA…"`

// readKeys reads a file of OpenSSH public keys, one on each line. Its errors never quote the file,
// which may be a secret that was passed by mistake.
func readKeys(name string) ([]ssh.PublicKey, error) {
	if name == "" { // an unset shell variable must not turn the verification off
		return nil, clierr.Usage("", "--signed-by requires a file")
	}
	if strings.Contains(name, "\n") || strings.Contains(name, "PRIVATE KEY") {
		return nil, clierr.Usage(hintKeyFile, "--signed-by requires the name of a file, not its contents")
	}
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, clierr.Usage(hintKeyFile, "cannot read the --signed-by file %s: %s", name, errors.Unwrap(err))
	}

	var keys []ssh.PublicKey
	for i, line := range strings.Split(string(textutil.Decode(data)), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if strings.HasPrefix(line, "-----BEGIN ") && strings.HasSuffix(line, " PRIVATE KEY-----") {
			return nil, clierr.Usage(hintKeyFile, "%s contains a private key, but --signed-by requires a public key", name)
		}
		if format := importFormats[line]; format != "" {
			return nil, clierr.Usage(`convert it with "ssh-keygen -i -m `+format+` -f FILE"`,
				"%s contains a key in the %s format, but --signed-by requires the format of OpenSSH", name, format)
		}

		key, _, options, _, err := ssh.ParseAuthorizedKey([]byte(line))
		_, certificate := key.(*ssh.Certificate)
		// These can restrict a key, for example to a period, and nothing here would enforce that.
		if certificate || len(options) > 0 || err != nil && isAllowedSigner(line) {
			return nil, clierr.Usage(hintKeyFile, "%s:%d: certificates, principals and key options are not supported", name, i+1)
		}
		if err != nil {
			return nil, clierr.Usage(hintKeyFile, "%s:%d: not an OpenSSH public key", name, i+1)
		}
		keys = append(keys, key)
	}

	if len(keys) == 0 {
		return nil, clierr.Usage(hintKeyFile, "%s contains no public key", name)
	}
	return keys, nil
}

// importFormats maps the first line of a public key to ssh-keygen's name for its format.
var importFormats = map[string]string{
	"---- BEGIN SSH2 PUBLIC KEY ----": "RFC4716",
	"-----BEGIN PUBLIC KEY-----":      "PKCS8",
	"-----BEGIN RSA PUBLIC KEY-----":  "PEM",
}

// isAllowedSigner reports whether line is from an allowed_signers file, in which principals precede
// the options and the key.
func isAllowedSigner(line string) bool {
	_, rest, _ := strings.Cut(line, " ")
	_, _, _, _, err := ssh.ParseAuthorizedKey([]byte(rest))
	return err == nil
}
