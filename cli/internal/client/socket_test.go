package client

import (
	"io/fs"
	"strings"
	"testing"
)

func TestUnreadableSocketIsNotReportedAsMissing(t *testing.T) {
	for cause, want := range map[error]string{fs.ErrPermission: "use sudo", fs.ErrNotExist: "does not exist", fs.ErrInvalid: "invalid argument"} {
		f := explainNoSocket(&fs.PathError{Op: "stat", Path: DefaultSocket, Err: cause}, false)
		if got := f.Message + "; " + f.Hint; !strings.Contains(got, want) {
			t.Errorf("%v: got %q, want %q", cause, got, want)
		}
	}
}
