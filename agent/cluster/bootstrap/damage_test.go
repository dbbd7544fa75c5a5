package bootstrap

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/protocol/compat"
)

func TestLostIdentityIsFatalAndCreatesNoCluster(t *testing.T) {
	for _, lost := range []string{"*", "identity.json*", "node.key*", "sealing.key*"} {
		e := Enrollment{
			DataDir: t.TempDir(), Name: "n1", Format: compat.Format, Init: true, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		}
		if _, err := e.Identity(t.Context()); err != nil {
			t.Fatal(err)
		}

		// The node has run as a voter.
		err := errors.Join(os.Mkdir(filepath.Join(e.DataDir, RaftDir), 0o700), os.WriteFile(filepath.Join(e.DataDir, StateCopyFile), nil, 0o600))
		if err := errors.Join(err, e.Check()); err != nil {
			t.Fatal(err)
		}

		paths, _ := filepath.Glob(filepath.Join(IdentityDir(e.DataDir), lost))
		for _, path := range paths {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}

		_, err = e.Identity(t.Context())
		if usage, ok := errors.AsType[*UsageError](err); !ok || !strings.Contains(usage.Hint, "Rebuild a node") {
			t.Errorf("without %s, got %v, want a UsageError with a remedy", lost, err)
		}
	}
}
