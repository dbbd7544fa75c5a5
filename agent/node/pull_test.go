package node

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/node/imagepull"
)

// rateLimited is a registry error that requests a retry delay.
type rateLimited time.Duration

func (rateLimited) Error() string                        { return "too many requests" }
func (b rateLimited) ShouldRetry() (time.Duration, bool) { return time.Duration(b), true }

func TestPullBackoff(t *testing.T) {
	tests := []struct {
		tries int
		err   error
		want  time.Duration
	}{
		{1, errors.New("gone"), 2 * time.Second},
		{3, errors.New("gone"), 8 * time.Second},
		{50, errors.New("gone"), maxPullBackoff},
		{1, rateLimited(time.Minute), time.Minute},
		{1, &imagepull.Error{Err: fmt.Errorf("pull image: %w", rateLimited(time.Minute))}, time.Minute},
		{6, rateLimited(time.Second), 64 * time.Second},
		{1, rateLimited(time.Hour), maxPullBackoff},
	}
	for _, tt := range tests {
		if got := pullBackoff(tt.tries, tt.err); got != tt.want {
			t.Errorf("pullBackoff(%d, %v) = %v, want %v", tt.tries, tt.err, got, tt.want)
		}
	}
}

func TestPullReason(t *testing.T) {
	errRefused := errors.New("connection refused")
	for name, tt := range map[string]struct {
		tries int
		err   error
		want  string
	}{
		"rejected once":       {1, &imagepull.Error{Reason: "ErrImagePull", Err: errRefused}, "ErrImagePull"},
		"rejected twice":      {2, &imagepull.Error{Reason: "ErrImagePull", Err: errRefused}, "ImagePullBackOff"},
		"transient, repeated": {7, &imagepull.Error{Reason: "ErrImagePull", Temporary: true, Err: errRefused}, "ErrImagePull"},
		"invalid name":        {7, &imagepull.Error{Reason: "InvalidImageName", Err: errRefused}, "InvalidImageName"},
		"never pulled, once":  {1, &imagepull.Error{Reason: "ErrImageNeverPull", Err: errRefused}, "ErrImagePull"},
		"never pulled, twice": {2, &imagepull.Error{Reason: "ErrImageNeverPull", Err: errRefused}, "ErrImageNeverPull"},
		"untyped error":       {2, errRefused, "ImagePullBackOff"},
	} {
		if got := (&pull{done: true, tries: tt.tries, err: tt.err}).reason().reason; got != tt.want {
			t.Errorf("%s: reason = %s, want %s", name, got, tt.want)
		}
	}
}
