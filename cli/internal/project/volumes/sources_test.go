package volumes

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/compose"
)

func TestCopyFailsIfSourceChanges(t *testing.T) {
	for name, change := range map[string]func() error{
		"unchanged": func() error { return nil },
		"written":   func() error { return os.WriteFile("orders", []byte("2"), 0o600) },
		"added":     func() error { return os.WriteFile("journal", nil, 0o600) },
		"deleted":   func() error { return os.Remove("orders") },
	} {
		t.Chdir(t.TempDir())
		old := time.Now().Add(-time.Hour)
		if err := errors.Join(os.WriteFile("orders", []byte("1"), 0o600), os.Chtimes("orders", old, old), os.Chtimes(".", old, old)); err != nil {
			t.Fatal(err)
		}

		if err := whileUnchanged(compose.LocalCopy{Path: "."}, change); (err == nil) != (name == "unchanged") {
			t.Errorf("%s: got the error %v", name, err)
		}
	}
}
