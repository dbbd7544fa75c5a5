package apitest

import (
	"errors"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// WantError checks the code and the exit code of an error received by a client, and returns its
// details.
func WantError(t *testing.T, err error, code connect.Code, exit int32) *skeinv1.ErrorInfo {
	t.Helper()
	if connect.CodeOf(err) != code {
		t.Fatalf("got %v, want code %s", err, code)
	}
	var e *connect.Error
	if !errors.As(err, &e) || len(e.Details()) != 1 {
		t.Fatalf("error %v has no details", err)
	}
	msg, uerr := connectproto.UnmarshalErrorDetail(e.Details()[0])
	if uerr != nil {
		t.Fatal(uerr)
	}
	info, ok := msg.(*skeinv1.ErrorInfo)
	if !ok || info.GetExitCode() != exit {
		t.Fatalf("%v: exit code %d, want %d", err, info.GetExitCode(), exit)
	}
	return info
}

// Hint returns the hint of an error received by a client, or "".
func Hint(err error) string {
	var remote *connect.Error
	if !errors.As(err, &remote) {
		return ""
	}
	for _, detail := range remote.Details() {
		message, err := connectproto.UnmarshalErrorDetail(detail)
		if info, ok := message.(*skeinv1.ErrorInfo); err == nil && ok {
			return info.GetHint()
		}
	}
	return ""
}

// ErrorOf returns the error of a call and discards its result.
func ErrorOf(_ any, err error) error { return err }

// FirstError returns the error of opening a stream or of receiving its first message, and closes
// the stream.
func FirstError[M any, S interface {
	Receive() (M, error)
	Close() error
}](stream S, err error) error {
	if err != nil {
		return err
	}
	_, err = stream.Receive()
	return errors.Join(err, stream.Close())
}
