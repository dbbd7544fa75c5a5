package image

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// The kind of an error must be preserved when the unpack process reports it on standard output. The
// caller frees space if the disk is full, and tries another source if the layer is invalid.
func TestUnpackResultPreservesErrorKind(t *testing.T) {
	var (
		spaceErr   *SpaceError
		invalidErr *InvalidError
	)
	tests := map[string]struct {
		err   error
		check func(error) bool
	}{
		"space check":   {fmt.Errorf("write: %w", &SpaceError{Need: 1, Free: 2, Keep: 3}), func(err error) bool { return errors.As(err, &spaceErr) && spaceErr.Keep == 3 }},
		"disk full":     {&os.PathError{Op: "write", Path: "a", Err: unix.ENOSPC}, func(err error) bool { return errors.Is(err, unix.ENOSPC) }},
		"invalid layer": {invalid("a bomb"), func(err error) bool { return errors.As(err, &invalidErr) }},
		"no error":      {nil, func(err error) bool { return err == nil }},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			text, err := json.Marshal(errorResult(tt.err))
			var res unpackResult
			if err := errors.Join(err, json.Unmarshal(text, &res)); err != nil {
				t.Fatal(err)
			}
			if got := res.err(); !tt.check(got) {
				t.Errorf("error %v was decoded as %v, want the same kind of error", tt.err, got)
			}
		})
	}
}
