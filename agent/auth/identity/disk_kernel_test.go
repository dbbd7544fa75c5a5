//go:build kernel

package identity

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestLoadRejectsWrongOwner(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "identity")
	if _, err := Create(dir, newCluster(t, "c1").material("n1")); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(filepath.Join(dir, keyFile), 1234, 0); err != nil {
		t.Fatal(err)
	}
	var e *PermissionError
	if _, err := Load(dir); !errors.As(err, &e) {
		t.Errorf("Load: %v, want a PermissionError", err)
	}
}
