package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// releaseArchive returns a release archive that contains one executable file.
func releaseArchive(t *testing.T, name, content string) []byte {
	t.Helper()
	var buf bytes.Buffer
	zw := gzip.NewWriter(&buf)
	tw := tar.NewWriter(zw)
	err := tw.WriteHeader(&tar.Header{Name: "skein-1.0.0/" + name, Mode: 0o755, Size: int64(len(content))})
	_, writeErr := tw.Write([]byte(content))
	if err := errors.Join(err, writeErr, tw.Close(), zw.Close()); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

func TestInstallScript(t *testing.T) {
	t.Parallel()
	const program, previous = "#!/bin/sh\nexit 0\n", "previous version"
	good := releaseArchive(t, "bin/skein", program)
	sum := fmt.Sprintf("%x", sha256.Sum256(good))
	dir := filepath.Join(t.TempDir(), "my downloads")
	for name, content := range map[string][]byte{
		"good.tar.gz":            good,
		"truncated.tar.gz":       good[:len(good)/2],
		"other.tar.gz":           releaseArchive(t, "README", "text"),
		"foreign.tar.gz":         releaseArchive(t, "bin/skein", "#!/bin/sh\nexit 126\n"),
		"skein.rpm":              good,
		"listed/good.tar.gz":     good,
		"listed/corrupt.tar.gz":  good[1:],
		"listed/unlisted.tar.gz": good,
		"listed/SHA256SUMS":      fmt.Appendf(nil, "%s  corrupt.tar.gz\r\n%[1]s *good.tar.gz\r\n", sum),
	} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	server := httptest.NewServer(http.FileServer(http.Dir(dir)))
	t.Cleanup(server.Close)

	tests := []struct {
		name   string
		args   []string
		output string
		ok     bool
	}{
		{"checksum file", []string{dir + "/listed/good.tar.gz"}, "Installed good.tar.gz", true},
		{"no checksum", []string{dir + "/good.tar.gz"}, "checksum was not verified", true},
		{"URL", []string{"--sha256", strings.ToUpper(sum), server.URL + "/good.tar.gz?a=b/c"}, "Installed", true},
		{"plain HTTP", []string{server.URL + "/listed/good.tar.gz"}, "pass --sha256", false},
		{"not found", []string{"--sha256=" + sum, server.URL + "/missing.tar.gz"}, "404", false},
		{"empty checksum", []string{"--sha256", "", dir + "/good.tar.gz"}, "requires a value", false},
		{"corrupt", []string{dir + "/listed/corrupt.tar.gz"}, "checksum mismatch", false},
		{"unlisted", []string{dir + "/listed/unlisted.tar.gz"}, "does not list", false},
		{"truncated", []string{dir + "/truncated.tar.gz"}, "cannot unpack", false},
		{"other archive", []string{dir + "/other.tar.gz"}, "not a skein archive", false},
		{"other platform", []string{dir + "/foreign.tar.gz"}, "does not run on this system", false},
		{"other format", []string{dir + "/skein.rpm"}, "neither a .deb", false},
		{"no argument", nil, "no package specified", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			prefix := t.TempDir()
			installed := filepath.Join(prefix, "bin", "skein")
			if err := errors.Join(os.Mkdir(filepath.Dir(installed), 0o755), os.WriteFile(installed, []byte(previous), 0o755)); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "sh", append([]string{"../../install.sh", "--prefix", prefix}, tt.args...)...)
			cmd.Env = append(os.Environ(), "no_proxy=*")
			out, err := cmd.CombinedOutput()
			if (err == nil) != tt.ok || !strings.Contains(string(out), tt.output) {
				t.Errorf("error = %v, output:\n%s\nwant success = %t and %q", err, out, tt.ok, tt.output)
			}
			want := previous
			if tt.ok {
				want = program
			}
			if got, err := os.ReadFile(installed); string(got) != want {
				t.Errorf("bin/skein = %q, %v; want %q", got, err, want)
			}
			if files, _ := fs.Glob(os.DirFS(prefix), "bin/*"); len(files) != 1 {
				t.Errorf("files = %v, want only bin/skein", files)
			}
		})
	}
}
