package release

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

const sumsName = "SHA256SUMS"

// readSums returns the checksums in a source's SHA256SUMS by file name. If checksum is set, that
// file must match it. If there are keys, one of them must have signed it, and signer is that key's
// fingerprint. With neither, sums is nil for a local directory without the file.
func readSums(ctx context.Context, src source, checksum string, keys []ssh.PublicKey) (sums map[string]string, signer string, err error) {
	signed := len(keys) > 0
	remote, isRemote := src.(*server)
	if isRemote && remote.base.Scheme == "http" && checksum == "" && !signed {
		return nil, "", clierr.Usage("use https://, or pass --signed-by or --sha256", "%s is not authenticated", src)
	}

	// The file is read once, so that the text that is parsed is the text that was verified.
	text, err := readFile(ctx, src, sumsName)
	switch {
	case err == nil:
	case signed:
		return nil, "", clierr.Failed(hintSignedFiles, "cannot verify the signature: %s", err)
	case isRemote:
		return nil, "", clierr.Failed("check the URL, or pass the URL of one file and its checksum with --sha256", "%s", err)
	case errors.Is(err, fs.ErrNotExist) && checksum == "":
		return nil, "", nil
	default:
		return nil, "", clierr.Unreadable(err)
	}

	if got := fmt.Sprintf("%x", sha256.Sum256(text)); checksum != "" && got != checksum {
		return nil, "", mismatch(sumsName, got, checksum)
	}
	if signed {
		signer, err = verifySignature(ctx, src, text, keys)
		if err != nil {
			return nil, "", err
		}
	}

	sums = map[string]string{}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) == 2 {
			sums[strings.TrimPrefix(strings.TrimPrefix(fields[1], "*"), "./")] = strings.ToLower(fields[0])
		}
	}
	return sums, signer, nil
}
