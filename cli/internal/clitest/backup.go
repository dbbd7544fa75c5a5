package clitest

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/grouparchive"
)

// VolumeArchive returns a volume backup with the given metadata, followed by one data file.
func VolumeArchive(t *testing.T, metadata string) []byte {
	t.Helper()
	var out bytes.Buffer
	packed, err := zstd.NewWriter(&out)
	if err != nil {
		t.Fatal(err)
	}
	files := tar.NewWriter(packed)
	for _, f := range [][2]string{{"volume.json", metadata}, {"data/file", strings.Repeat("x", 1<<20)}} {
		if err := files.WriteHeader(&tar.Header{Name: f[0], Typeflag: tar.TypeReg, Size: int64(len(f[1]))}); err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(files, f[1])
	}
	if err := files.Close(); err != nil {
		t.Fatal(err)
	}
	if err := packed.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// BackupFile returns a file with the backup of a claim and the other claims of its group.
func BackupFile(t *testing.T, claim string, others ...string) string {
	t.Helper()
	index := grouparchive.Index{Main: grouparchive.Member{Claim: claim}}
	for _, other := range others {
		index.Others = append(index.Others, grouparchive.Member{Claim: other})
	}
	var body bytes.Buffer
	err := grouparchive.Write(&body, index, func(m grouparchive.Member, w io.Writer) error {
		_, err := w.Write(VolumeArchive(t, `{"format":1,"volume":"pvc-0","claim":"`+m.Claim+`","moment":"2026-12-20T03:00:00Z"}`))
		return err
	})
	file := filepath.Join(t.TempDir(), "saved")
	if err := errors.Join(err, os.WriteFile(file, body.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
	return file
}
