package release

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"slices"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

const (
	// signatureName is the output of "ssh-keygen -Y sign" for SHA256SUMS.
	signatureName = sumsName + ".sig"
	// signatureNamespace keeps a signature that the same key made for another purpose, such as a git
	// commit, from being accepted. release.sh signs with it, and it must never change.
	signatureNamespace = "skein-release"
	signatureHeader    = "-----BEGIN SSH SIGNATURE-----"

	hintSign = `a release is signed with "ssh-keygen -Y sign -n ` + signatureNamespace + `"`
)

// verifySignature checks that one of keys has signed sums, the contents of a source's SHA256SUMS. It
// returns the fingerprint of that key.
func verifySignature(ctx context.Context, src source, sums []byte, keys []ssh.PublicKey) (string, error) {
	armored, err := readFile(ctx, src, signatureName)
	if err != nil {
		return "", unverifiable(err)
	}

	const hintDownload = "download the release again; if the error remains, do not install it"
	armored = textutil.Decode(armored)
	if !bytes.Contains(armored, []byte(signatureHeader)) {
		return "", clierr.Failed(hintSign, "%s in %s is not an SSH signature: the line %q is missing", signatureName, src, signatureHeader)
	}
	signature, err := sshsig.Unarmor(armored)
	if err != nil {
		return "", clierr.Failed(hintDownload, "%s in %s is not an SSH signature: %s", signatureName, src, err)
	}
	if _, certificate := signature.PublicKey.(*ssh.Certificate); certificate {
		return "", clierr.Failed("sign with the key instead of its certificate",
			"%s in %s was made with a certificate, which is not supported", signatureName, src)
	}

	signer := ssh.FingerprintSHA256(signature.PublicKey)
	i := slices.IndexFunc(keys, func(key ssh.PublicKey) bool { return ssh.FingerprintSHA256(key) == signer })
	if i < 0 {
		return "", clierr.Failed("check the file that you passed with --signed-by; do not take a key from the same place as the packages",
			"%s in %s is from the untrusted key %s", signatureName, src, signer)
	}

	err = sshsig.Verify(bytes.NewReader(sums), signature, keys[i], signature.HashAlgorithm, signatureNamespace)
	if errors.Is(err, sshsig.ErrNamespaceMismatch) {
		return "", clierr.Failed(hintSign, "%s in %s has the namespace %q instead of %q", signatureName, src, signature.Namespace, signatureNamespace)
	}
	if err != nil {
		return "", clierr.Failed(hintDownload, "%s in %s does not match its signature: %s", sumsName, src, err)
	}
	return signer, nil
}

// unverifiable returns the error for a SHA256SUMS or a signature that could not be read.
func unverifiable(err error) error {
	hint := ""
	if errors.Is(err, fs.ErrNotExist) {
		hint = "--signed-by requires the release's " + sumsName + " and " + signatureName + " next to the packages"
	}
	return clierr.Failed(hint, "cannot verify the signature: %s", err)
}
