package images

import (
	"errors"
	"fmt"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

func TestIsPermanent(t *testing.T) {
	for name, tt := range map[string]struct {
		err  error
		want bool
	}{
		"not found":          {&registry.Error{Host: "r", Status: 404}, true},
		"forbidden":          {&registry.Error{Host: "r", Status: 403}, true},
		"wrong platform":     {&image.InvalidError{Err: errors.New("no image for linux/s390x")}, true},
		"connection refused": {&registry.Error{Host: "r", Err: unix.ECONNREFUSED}, false},
		"bad gateway":        {&registry.Error{Host: "r", Status: 502}, false},
		"rate limited":       {&registry.Error{Host: "r", Status: 429}, false},
		"disk full":          {&image.SpaceError{Need: 1}, false},
		"no node reachable":  {errors.New("no route to host"), false},
	} {
		if got := isPermanent(fmt.Errorf("pull image: %w", tt.err)); got != tt.want {
			t.Errorf("%s: isPermanent() = %t, want %t", name, got, tt.want)
		}
	}
}
