//go:build cgo && !seccomp

package main

import (
	"errors"
	"testing"
)

func TestServeRequiresSeccomp(t *testing.T) {
	t.Parallel()
	if err := serve(t.TempDir()); !errors.Is(err, errNoSeccomp) {
		t.Errorf("serve = %v, want %v", err, errNoSeccomp)
	}
}
