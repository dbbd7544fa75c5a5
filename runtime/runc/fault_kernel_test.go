//go:build kernel

package runc

import (
	"errors"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

func TestWhatAContainerAsksForIsNotHeldAgainstTheMachine(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	for name, tt := range map[string]struct {
		change func(*container.Spec)
		own    bool
	}{
		"a misspelt command":               {func(c *container.Spec) { c.Args = []string{"slep", "1000"} }, true},
		"a program that is not one":        {func(c *container.Spec) { c.Args = []string{"/etc/passwd"} }, true},
		"a user that the image lacks":      {func(c *container.Spec) { c.User = "postgres" }, true},
		"a working directory that is none": {func(c *container.Spec) { c.Cwd = "/etc/passwd" }, true},
		"a root that is not on the disk":   {func(c *container.Spec) { c.RootFS[0].Options = []string{"lowerdir=" + s.dir + "/missing"} }, false},
	} {
		t.Run(name, func(t *testing.T) {
			spec := s.one("sleep")
			spec.RootFS = append([]container.Mount{}, spec.RootFS...)
			tt.change(&spec)
			s.prepare(spec.ID.Pod)
			err := s.Start(t.Context(), spec)
			var own *container.SpecError
			if err == nil || errors.As(err, &own) != tt.own || tt.own && own.Passing {
				t.Errorf("its own fault, for good: %v, want %v: %v", !tt.own, tt.own, err)
			}
		})
	}
}
