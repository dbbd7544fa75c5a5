package project

import (
	"errors"
	"io"
	"testing"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/options"
)

func TestOnlyAUserGivesUpTheSnapshot(t *testing.T) {
	answer := func(agrees bool) func(string) (bool, error) {
		return func(string) (bool, error) { return agrees, nil }
	}

	for name, tt := range map[string]struct {
		opt       options.Options
		continues bool
	}{
		"agrees":         {options.Options{AskUser: answer(true)}, true},
		"declines":       {options.Options{AskUser: answer(false)}, false},
		"--yes":          {options.Options{Ask: answer(true)}, false},
		"second attempt": {options.Options{AskUser: answer(true), AllowNoSnapshot: true}, false},
	} {
		tt.opt.Session = &cmdutil.Session{}
		tt.opt.Session.Stderr = io.Discard
		halted := &noSnapshotError{error: errors.New("the disk is full")}

		next, err := halted.askToContinue(&tt.opt)
		switch {
		case tt.continues && (err != nil || !next.AllowNoSnapshot):
			t.Errorf("%s: got the error %v, want another attempt without a snapshot", name, err)
		case !tt.continues && !errors.Is(err, halted.error):
			t.Errorf("%s: got the error %v, want that of the release", name, err)
		}
	}
}
