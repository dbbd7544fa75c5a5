package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestReportTellsOnceAndExitsByTheContract(t *testing.T) {
	remote := func(code connect.Code) error {
		return fmt.Errorf("call: %w", connect.NewError(code, "no").WithRemote())
	}
	late, broken := &clierr.Failure{Message: "late", Code: clierr.ExitNotConverged}, &clierr.Failure{Message: "broken", Code: clierr.ExitFailed}
	tests := map[string]struct {
		err  error
		code int
		text string
	}{
		"nothing":               {nil, 0, ""},
		"ours":                  {clierr.Usage("do that", "not %s", "this"), 2, "skein: not this\nhint: do that\n"},
		"any other":             {errors.New("disk full"), 1, "skein: disk full\n"},
		"a program's exit code": {clierr.ExitStatus(42), 42, ""},
		"cancelled":             {fmt.Errorf("watch: %w", context.Canceled), 130, ""},
		"invalid":               {remote(connect.CodeInvalidArgument), 2, "skein: no\n"},
		"who are you":           {remote(connect.CodeUnauthenticated), 6, "skein: no\nhint: ask an admin for \"skein token create --role edit\", then \"skein ctx add\" what it prints\n"},
		"not allowed":           {remote(connect.CodePermissionDenied), 6, "skein: no\n"},
		"no leader":             {remote(connect.CodeUnavailable), 7, "skein: no\nhint: skein status\n"},
		"not found":             {remote(connect.CodeNotFound), 1, "skein: no\n"},
		"two":                   {clierr.Join([]error{nil, late, broken}), 1, "skein: late\nskein: broken\n"},
		"two, the other way":    {clierr.Join([]error{broken, late}), 1, "skein: broken\nskein: late\n"},
		"two that are late":     {clierr.Join([]error{late, late}), 3, "skein: late\nskein: late\n"},
		"escapes in a message":  {clierr.Failed("", "pod \x1b[31mred"), 1, "skein: pod [31mred\n"},
		"a refused connection":  {client.Unreachable("https://h:1", fmt.Errorf("dial: %w", syscall.ECONNREFUSED)), 1, "skein: cannot reach https://h:1: connection refused\nhint: no agent listens there: try another node with --server, or see \"skein ctx show\"\n"},
		"a socket not for us":   {client.Unreachable("unix:///s", fmt.Errorf("dial: %w", syscall.EACCES)), 6, "skein: cannot reach unix:///s: permission denied\nhint: the socket is for root: use sudo, or a token with \"skein ctx add\"\n"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			var b strings.Builder
			s := &Session{Stderr: &b}
			if code := s.Report(t.Context(), tt.err); code != tt.code {
				t.Errorf("exit code %d, want %d", code, tt.code)
			}
			if b.String() != tt.text {
				t.Errorf("said %q, want %q", b.String(), tt.text)
			}
		})
	}
}

func TestALabThatDoesNotAnswerNamesItsOwnCommands(t *testing.T) {
	for name, want := range map[string]string{
		"lab": `"skeind lab status" shows`, "lab-x": `"skeind lab status --name x" shows`, "office": "no agent listens there", "labels": "no agent listens there",
	} {
		var b strings.Builder
		s := &Session{Stderr: &b, lab: client.LabHint(&skeinv1.ClientContext{Name: name, Server: "https://127.0.0.1:7400"})}
		s.Report(t.Context(), client.Unreachable("https://127.0.0.1:7400", syscall.ECONNREFUSED))
		if !strings.Contains(b.String(), "hint: "+want) {
			t.Errorf("of context %s it says %q, want %q", name, b.String(), want)
		}
	}
}
