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

func TestReport(t *testing.T) {
	remote := func(code connect.Code) error {
		return fmt.Errorf("call: %w", connect.NewError(code, "no").WithRemote())
	}
	late := &clierr.Failure{Message: "late", Code: clierr.ExitNotConverged}
	broken := &clierr.Failure{Message: "broken", Code: clierr.ExitFailed}
	tests := map[string]struct {
		err  error
		code int
		text string
	}{
		"no error":         {nil, 0, ""},
		"usage error":      {clierr.Usage("do that", "not %s", "this"), 2, "skein: not this\nhint: do that\n"},
		"plain error":      {errors.New("disk full"), 1, "skein: disk full\n"},
		"remote exit code": {clierr.ExitStatus(42), 42, ""},
		"canceled":         {fmt.Errorf("watch: %w", context.Canceled), 130, ""},
		"invalid":          {remote(connect.CodeInvalidArgument), 2, "skein: no\n"},
		"unauthenticated": {remote(connect.CodeUnauthenticated), 6, "skein: no\n" +
			"hint: ask an admin to run \"skein token create --role edit\", then run the \"skein ctx add\" " +
			"command that it prints\n"},
		"not allowed":          {remote(connect.CodePermissionDenied), 6, "skein: no\n"},
		"no leader":            {remote(connect.CodeUnavailable), 7, "skein: no\nhint: skein status\n"},
		"not found":            {remote(connect.CodeNotFound), 1, "skein: no\n"},
		"two":                  {clierr.Join([]error{nil, late, broken}), 1, "skein: late\nskein: broken\n"},
		"two, reversed":        {clierr.Join([]error{broken, late}), 1, "skein: broken\nskein: late\n"},
		"two timeouts":         {clierr.Join([]error{late, late}), 3, "skein: late\nskein: late\n"},
		"escapes in a message": {clierr.Failed("", "pod \x1b[31mred"), 1, "skein: pod [31mred\n"},
		"connection refused": {client.Unreachable("https://h:1", fmt.Errorf("dial: %w", syscall.ECONNREFUSED)), 1, "skein: cannot reach https://h:1: connection refused\n" +
			"hint: no agent is listening at that address: try another node with --server, or check " +
			"\"skein ctx show\"\n"},
		"socket permission denied": {client.Unreachable("unix:///s", fmt.Errorf("dial: %w", syscall.EACCES)), 6, "skein: cannot reach unix:///s: permission denied\n" +
			"hint: only root can use the socket: use sudo, or add a token with \"skein ctx add\"\n"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			var b strings.Builder
			s := &Session{Stderr: &b}
			if code := s.Report(t.Context(), tt.err); code != tt.code {
				t.Errorf("exit code %d, want %d", code, tt.code)
			}
			if b.String() != tt.text {
				t.Errorf("printed %q, want %q", b.String(), tt.text)
			}
		})
	}
}

func TestReportUnreachableLab(t *testing.T) {
	for name, want := range map[string]string{
		"lab": `run "skeind lab status" to see`, "lab-x": `run "skeind lab status --name x" to see`, "office": "no agent is listening at that address", "labels": "no agent is listening at that address",
	} {
		var b strings.Builder
		s := &Session{Stderr: &b, labHint: client.LabHint(&skeinv1.ClientContext{Name: name, Server: "https://127.0.0.1:7400"})}
		s.Report(t.Context(), client.Unreachable("https://127.0.0.1:7400", syscall.ECONNREFUSED))
		if !strings.Contains(b.String(), "hint: "+want) {
			t.Errorf("context %s: got %q, want %q", name, b.String(), want)
		}
	}
}
