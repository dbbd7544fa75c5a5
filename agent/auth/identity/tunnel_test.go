package identity

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTunnelKeyIsPersistent(t *testing.T) {
	dir := t.TempDir()
	first, err := TunnelKey(dir)
	if err != nil {
		t.Fatal(err)
	}
	second, err := TunnelKey(dir)
	if err != nil || !second.Equal(first) {
		t.Errorf("second call returned a different key (err: %v)", err)
	}
	info, err := os.Stat(filepath.Join(dir, tunnelFile))
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("key file: got %v, %v, want mode 0600", info.Mode(), err)
	}
	if other, err := TunnelKey(t.TempDir()); err != nil || other.Equal(first) {
		t.Errorf("two directories have the same key (err: %v)", err)
	}
	if err := os.WriteFile(filepath.Join(dir, tunnelFile), []byte("corrupt"), 0o600); err != nil {
		t.Fatal(err)
	}
	if third, err := TunnelKey(dir); err != nil || !third.Equal(first) {
		t.Errorf("the duplicate of a corrupt file gave a different key (err: %v)", err)
	}
	if err := os.Remove(filepath.Join(dir, tunnelFile+".dup")); err != nil {
		t.Fatal(err)
	}
	if _, err := TunnelKey(dir); err == nil {
		t.Error("TunnelKey accepted a corrupt file")
	}
}
