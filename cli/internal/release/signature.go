package release

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

const (
	// signatureName is the output of "ssh-keygen -Y sign" for SHA256SUMS.
	signatureName = sumsName + ".sig"
	// signatureNamespace keeps a signature that the same key made for another purpose, such as a git
	// commit, from being accepted. release.sh signs with it, and it must never change.
	signatureNamespace = "skein-release"
)

// readKeys reads a file of OpenSSH public keys, one on each line. Its errors never quote the file,
// which may be a secret that was passed by mistake.
func readKeys(name string) ([]ssh.PublicKey, error) {
	if name == "" { // an unset shell variable must not turn the verification off
		return nil, clierr.Usage("", "--signed-by requires a file")
	}
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, clierr.Unreadable(err)
	}

	const hint = `pass the signer's .pub file, which has a line such as "ssh-ed25519 AAAA…", in UTF-8`
	var keys []ssh.PublicKey
	for i, line := range strings.Split(strings.TrimPrefix(string(data), "\ufeff"), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if strings.HasPrefix(line, "-----BEGIN ") && strings.HasSuffix(line, " PRIVATE KEY-----") {
			return nil, clierr.Usage(hint, "%s contains a private key, but --signed-by requires a public key", name)
		}

		key, _, options, _, err := ssh.ParseAuthorizedKey([]byte(line))
		if err != nil {
			return nil, clierr.Usage(hint, "%s:%d: not an OpenSSH public key", name, i+1)
		}
		// Both can restrict a key, for example to a period, and nothing here would enforce that.
		if _, certificate := key.(*ssh.Certificate); certificate || len(options) > 0 {
			return nil, clierr.Usage(hint, "%s:%d: certificates, principals and key options are not supported", name, i+1)
		}
		keys = append(keys, key)
	}

	if len(keys) == 0 {
		return nil, clierr.Usage(hint, "%s contains no public key", name)
	}
	return keys, nil
}

// verifySignature checks that one of keys has signed sums, the contents of a source's SHA256SUMS. It
// returns the fingerprint of that key.
func verifySignature(ctx context.Context, src source, sums []byte, keys []ssh.PublicKey) (string, error) {
	armored, err := readFile(ctx, src, signatureName)
	if err != nil {
		return "", clierr.Failed(hintSignedFiles, "cannot verify the signature: %s", err)
	}

	const hintDownload = "download the release again; if the error remains, do not install it"
	signature, err := sshsig.Unarmor(armored)
	if err != nil {
		return "", clierr.Failed(hintDownload, "%s in %s is not an SSH signature: %s", signatureName, src, err)
	}

	signer := ssh.FingerprintSHA256(signature.PublicKey)
	i := slices.IndexFunc(keys, func(key ssh.PublicKey) bool { return ssh.FingerprintSHA256(key) == signer })
	if i < 0 {
		return "", clierr.Failed("check the file that you passed with --signed-by; do not take a key from the same place as the packages",
			"%s in %s is from the untrusted key %s", signatureName, src, signer)
	}

	err = sshsig.Verify(bytes.NewReader(sums), signature, keys[i], signature.HashAlgorithm, signatureNamespace)
	if errors.Is(err, sshsig.ErrNamespaceMismatch) {
		return "", clierr.Failed(`a release is signed with "ssh-keygen -Y sign -n `+signatureNamespace+`"`,
			"%s in %s has the namespace %q instead of %q", signatureName, src, signature.Namespace, signatureNamespace)
	}
	if err != nil {
		return "", clierr.Failed(hintDownload, "%s in %s does not match its signature: %s", sumsName, src, err)
	}
	return signer, nil
}

const hintSignedFiles = "--signed-by requires the release's " + sumsName + " and " + signatureName + " next to the packages"
