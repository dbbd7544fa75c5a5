package compose

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestEnvFileMayBeAPipe(t *testing.T) {
	t.Parallel()
	dir := writeProject(t, map[string]string{"compose.yaml": "services: {web: {image: 'web:${TAG:-default}'}}\n"})
	pipe := filepath.Join(dir, "pipe")
	if err := unix.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	written := make(chan error, 1)
	go func() { written <- os.WriteFile(pipe, []byte("TAG=piped\n"), 0o600) }()

	for range 2 {
		got := convertToText(t, Options{Files: []string{filepath.Join(dir, "compose.yaml")}, EnvFiles: []string{pipe}})
		if !strings.Contains(got, "web:piped") {
			t.Errorf("the variable is not used:\n%s", got)
		}
	}
	if err := <-written; err != nil {
		t.Error(err)
	}
}

func TestComposeFileOnAPipeIsRefused(t *testing.T) {
	t.Parallel()
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := unix.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}

	_, err := Convert(t.Context(), Options{Files: []string{pipe}})
	if err == nil || !strings.Contains(err.Error(), `pass it on standard input, with "-f -"`) {
		t.Errorf("got %v, want a hint to use standard input", err)
	}
}
