//go:build kernel

package runc

import (
	"errors"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

func TestStartReturnsSpecError(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	for name, tt := range map[string]struct {
		change        func(*container.Spec)
		wantSpecError bool
	}{
		"misspelled command":          {func(c *container.Spec) { c.Args = []string{"slep", "1000"} }, true},
		"not executable":              {func(c *container.Spec) { c.Args = []string{"/etc/passwd"} }, true},
		"unknown user":                {func(c *container.Spec) { c.User = "postgres" }, true},
		"working directory is a file": {func(c *container.Spec) { c.Cwd = "/etc/passwd" }, true},
		"missing root layer":          {func(c *container.Spec) { c.RootFS[0].Options = []string{"lowerdir=" + s.dir + "/missing"} }, false},
	} {
		t.Run(name, func(t *testing.T) {
			spec := s.newSpec("sleep")
			spec.RootFS = append([]container.Mount{}, spec.RootFS...)
			tt.change(&spec)
			s.prepare(spec.ID.Pod)
			err := s.Start(t.Context(), spec)
			var specErr *container.SpecError
			if err == nil || errors.As(err, &specErr) != tt.wantSpecError || tt.wantSpecError && specErr.Temporary {
				t.Errorf("permanent SpecError = %v, want %v: %v", !tt.wantSpecError, tt.wantSpecError, err)
			}
		})
	}
}
