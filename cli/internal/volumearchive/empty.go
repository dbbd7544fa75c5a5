package volumearchive

import (
	"archive/tar"
	"errors"
	"io"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// IsEmpty reports whether the backup of a volume has nothing below its root. It stops reading at
// the first file or directory.
func IsEmpty(backup io.Reader) (bool, error) {
	plain, err := zstd.NewReader(backup, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return false, err
	}
	defer plain.Close()
	for entries := tar.NewReader(plain); ; {
		h, err := entries.Next()
		switch {
		case errors.Is(err, io.EOF):
			return false, io.ErrUnexpectedEOF
		case err != nil:
			return false, err
		case h.Name == "SHA256SUMS":
			return true, nil
		case strings.HasPrefix(h.Name, dataDir+"/") && h.Name != dataDir+"/":
			return false, nil
		}
	}
}
