package node

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/imagepull"
)

// busy is a registry that asks to be left alone.
type busy time.Duration

func (busy) Error() string                  { return "too many requests" }
func (b busy) Again() (time.Duration, bool) { return time.Duration(b), true }

func TestARegistryThatAsksForTimeGetsIt(t *testing.T) {
	tests := []struct {
		tries int
		err   error
		want  time.Duration
	}{
		{1, errors.New("gone"), 2 * time.Second},
		{3, errors.New("gone"), 8 * time.Second},
		{50, errors.New("gone"), pullMax},
		{1, busy(time.Minute), time.Minute},
		{1, &imagepull.Error{Err: fmt.Errorf("pull image: %w", busy(time.Minute))}, time.Minute},
		{6, busy(time.Second), 64 * time.Second},
		{1, busy(time.Hour), pullMax},
	}
	for _, tt := range tests {
		if got := pullPause(tt.tries, tt.err); got != tt.want {
			t.Errorf("after %d attempts, %v: got %v, want %v", tt.tries, tt.err, got, tt.want)
		}
	}
}

func TestOnlyWhatWasRefusedIsToldAsSuch(t *testing.T) {
	away := errors.New("connection refused")
	for name, tt := range map[string]struct {
		tries int
		err   error
		want  string
	}{
		"refused once":               {1, &imagepull.Error{Reason: "ErrImagePull", Err: away}, "ErrImagePull"},
		"refused twice":              {2, &imagepull.Error{Reason: "ErrImagePull", Err: away}, "ImagePullBackOff"},
		"away, however often":        {7, &imagepull.Error{Reason: "ErrImagePull", Passing: true, Err: away}, "ErrImagePull"},
		"a name that is no name":     {7, &imagepull.Error{Reason: "InvalidImageName", Err: away}, "InvalidImageName"},
		"never pulled, once":         {1, &imagepull.Error{Reason: "ErrImageNeverPull", Err: away}, "ErrImagePull"},
		"never pulled, twice":        {2, &imagepull.Error{Reason: "ErrImageNeverPull", Err: away}, "ErrImageNeverPull"},
		"what nobody has a word for": {2, away, "ImagePullBackOff"},
	} {
		if got := (&pull{done: true, tries: tt.tries, err: tt.err}).reason().reason; got != tt.want {
			t.Errorf("%s: told as %s, want %s", name, got, tt.want)
		}
	}
}
