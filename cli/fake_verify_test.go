package cli

import (
	"cmp"
	"context"
	"errors"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// VerifyBackup returns a result that depends on the name of the claim. A file is good if it holds
// the word "archive".
func (f *fake) VerifyBackup(_ context.Context, stream skeinv1connect.VolumeBackupServiceVerifyBackupServerStream) (*skeinv1.VerifyBackupResponse, error) {
	var (
		start *skeinv1.VerifyBackupStart
		body  []byte
	)
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		start = cmp.Or(start, msg.GetStart())
		body = append(body, msg.GetChunk()...)
	}
	out := &skeinv1.VerifyBackupResponse{Backup: &skeinv1.StoredBackup{Id: cmp.Or(start.GetFrom(), "2026-12-21T030000Z")}, Files: 3, Bytes: 2048, Node: "n1"}
	switch start.GetClaim() {
	case "":
		if string(body) != "archive\n" {
			out = &skeinv1.VerifyBackupResponse{Problem: "the backup is damaged"}
		}
	case "data":
	case "grouped":
		out.Backup.Group = []string{"wal"}
	case "wal":
		out.Problem = "it is truncated"
	case "sealed":
		if start.GetPassphrase() != "correct horse battery" {
			out.NoKey = true
			out.NotRestored = "no key is available"
		}
	case "new":
		out = &skeinv1.VerifyBackupResponse{}
	default:
		return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, "", "persistentvolumeclaim %q has no backup destination", start.GetClaim())
	}
	return out, nil
}
