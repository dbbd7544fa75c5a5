package release

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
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
		return nil, "", unverifiable(err)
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

	sums = parseSums(text)
	if len(sums) == 0 && len(text) > 0 {
		return nil, "", clierr.Failed(`write the file with "sha256sum"`, "%s in %s contains no SHA-256 checksum", sumsName, src)
	}
	return sums, signer, nil
}

var (
	// plainSum matches a line from "sha256sum", in text or binary mode.
	plainSum = regexp.MustCompile(`^([[:xdigit:]]{64})\s+\*?(\S+)$`)
	// taggedSum matches a line from "sha256sum --tag", the "sha256" of BSD or "openssl dgst -sha256".
	taggedSum = regexp.MustCompile(`^SHA(?:2-)?256 ?\((\S+)\) ?= ([[:xdigit:]]{64})$`)
)

// parseSums returns the checksums in text by file name, in lower case. It ignores all other lines.
func parseSums(text []byte) map[string]string {
	sums := map[string]string{}
	add := func(name, checksum string) {
		sums[strings.TrimPrefix(name, "./")] = strings.ToLower(checksum)
	}

	for line := range strings.Lines(string(textutil.Decode(text))) {
		line = strings.TrimSpace(line)
		if m := plainSum.FindStringSubmatch(line); m != nil {
			add(m[2], m[1])
		} else if m := taggedSum.FindStringSubmatch(line); m != nil {
			add(m[1], m[2])
		}
	}
	return sums
}
