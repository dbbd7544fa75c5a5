package image

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// What the process that unpacks fails for crosses its standard output: a full disk
// is answered by making room, a bad layer by asking somebody else for it.
func TestTheReasonOfAFailedUnpackingCrossesProcesses(t *testing.T) {
	var (
		room *SpaceError
		bad  *InvalidError
	)
	tests := map[string]struct {
		err  error
		kept func(error) bool
	}{
		"too little would be left": {fmt.Errorf("write: %w", &SpaceError{Need: 1, Free: 2, Keep: 3}), func(err error) bool { return errors.As(err, &room) && room.Keep == 3 }},
		"the disk is full":         {&os.PathError{Op: "write", Path: "a", Err: unix.ENOSPC}, func(err error) bool { return errors.Is(err, unix.ENOSPC) }},
		"the layer is bad":         {invalid("a bomb"), func(err error) bool { return errors.As(err, &bad) }},
		"nothing":                  {nil, func(err error) bool { return err == nil }},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			text, err := json.Marshal(resultOf(tt.err))
			var res unpackResult
			if err := errors.Join(err, json.Unmarshal(text, &res)); err != nil {
				t.Fatal(err)
			}
			if got := res.err(); !tt.kept(got) {
				t.Errorf("of %v is left %v", tt.err, got)
			}
		})
	}
}
