package clusterbackup

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// Verify decrypts a part, checks it against the checksum that the exporting node computed, and
// parses it.
func (b *Backup) Verify(ctx context.Context, p Part) error {
	r, err := b.Read(ctx, p)
	if err != nil {
		return err
	}
	defer r.Close()
	var invalid error
	switch p.Kind {
	case Objects:
		var list struct{ Items []json.RawMessage }
		invalid = json.NewDecoder(r).Decode(&list)
	case Image:
		invalid = walkTar(r, checkBlob)
	case Volumes:
		invalid = checkVolumeArchive(r)
	default:
		return fmt.Errorf("backup %s has a part of unknown kind %q; upgrade skein", b.Record.ID, p.Kind)
	}
	// Drain the reader first. If reading failed, the reader repeats that error, and it is more
	// informative than the parse error that it caused.
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	if invalid != nil {
		return damaged(b.Record.ID, "%s: %v", p.File, invalid)
	}
	return nil
}

func walkTar(r io.Reader, check func(name string, r io.Reader) error) error {
	tr := tar.NewReader(r)
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = check(h.Name, tr)
		}
		if err != nil {
			return err
		}
	}
}

func checkBlob(name string, r io.Reader) error {
	want, ok := strings.CutPrefix(name, "blobs/sha256/")
	if !ok {
		return nil
	}
	sum := newChecksum()
	if _, err := io.Copy(sum, r); err != nil {
		return err
	}
	if sum.file(name).SHA256 != want {
		return fmt.Errorf("blob sha256:%s does not match its digest", want)
	}
	return nil
}

func checkVolumeArchive(r io.Reader) error {
	z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer z.Close()
	if err := walkTar(z, func(string, io.Reader) error { return nil }); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, z) // the frame's checksum follows the end of the tar
	return err
}
