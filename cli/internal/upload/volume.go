package upload

import (
	"errors"
	"io"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// SendArchives sends archives in sequence. It returns only errors from reading them. After a failed
// send it returns nil, because the stream's response has the cause.
func SendArchives(send func(*skeinv1.RestoreVolumeRequest) error, start *skeinv1.RestoreVolumeStart, archives []io.Reader) error {
	if send(&skeinv1.RestoreVolumeRequest{Start: start}) != nil {
		return nil //nolint:nilerr // the response reports send errors
	}
	buffer := make([]byte, 256<<10)
	for i, archive := range archives {
		if i > 0 && send(&skeinv1.RestoreVolumeRequest{Next: true}) != nil {
			return nil //nolint:nilerr // the response reports send errors
		}
		for {
			n, err := archive.Read(buffer)
			if n > 0 && send(&skeinv1.RestoreVolumeRequest{Chunk: buffer[:n]}) != nil {
				return nil //nolint:nilerr // the response reports send errors
			}
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				return clierr.Failed("", "read backup: %v", err)
			}
		}
	}
	return nil
}
