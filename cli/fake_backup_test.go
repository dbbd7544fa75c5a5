package cli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// SaveVolume sends a few bytes instead of an archive. The stream is truncated for the claim "cut"
// and has a wrong checksum for "flipped".
func (f *fake) SaveVolume(_ context.Context, req *skeinv1.SaveVolumeRequest, stream skeinv1connect.VolumeBackupServiceSaveVolumeServerStream) error {
	sum := sha256.Sum256([]byte("archive"))
	for _, part := range []string{"arch", "ive"} {
		if err := stream.Send(&skeinv1.SaveVolumeResponse{Chunk: []byte(part)}); err != nil {
			return err
		}
	}
	switch req.GetClaim() {
	case "cut":
		return nil
	case "grouped":
		return stream.Send(&skeinv1.SaveVolumeResponse{Saved: &skeinv1.SavedVolume{
			Sha256: sum[:], MomentUnixMs: 1e12, Group: []string{"grouped", "wal"}, Others: []*skeinv1.SavedClaim{{Claim: "default/wal", Files: 2, Bytes: 1024}},
		}})
	case "damaged":
		return stream.Send(&skeinv1.SaveVolumeResponse{Saved: &skeinv1.SavedVolume{Sha256: sum[:], Damaged: damagedPayroll("default/damaged")}})
	case "flipped":
		sum[0]++
	}
	return stream.Send(&skeinv1.SaveVolumeResponse{Saved: &skeinv1.SavedVolume{
		Sha256: sum[:], MomentUnixMs: 1e12, Files: 3, Bytes: 2048, Notices: []string{"skipped s.sock because it is a socket"},
	}})
}

func (f *fake) RestoreVolume(ctx context.Context, stream skeinv1connect.VolumeBackupServiceRestoreVolumeServerStream) (*skeinv1.RestoreVolumeResponse, error) {
	var body []byte
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if start := msg.GetStart(); start.GetClaim() == "stranded" && !start.GetNodeIsOff() {
			return nil, apiError(connect.CodeFailedPrecondition, clierr.ExitUnsafe, "add --node-is-off", "node n2 is lost")
		}
		if msg.GetNext() {
			body = append(body, '+')
		}
		body = append(body, msg.GetChunk()...)
	}
	switch f.currentMode() { // "restored" and "restores" block until canceled
	case "restored":
		f.mu.Lock()
		f.restored = "pvc-restored"
		f.mu.Unlock()
		fallthrough
	case "restores":
		f.calls <- "all data was sent"
		<-ctx.Done()
		return nil, ctx.Err()
	}
	out := &skeinv1.RestoreVolumeResponse{Filled: &skeinv1.FilledVolume{MomentUnixMs: 1e12, Files: 3, Bytes: 2048}, Node: "n1", Replaced: "pvc-1", Pods: []string{"db-1"}}
	if info, err := grouparchive.Describe(bytes.NewReader(body)); err == nil {
		out.Filled.Claim = info.Main.Claim
		for _, m := range info.Others {
			out.Others = append(out.Others, &skeinv1.RestoredClaim{Claim: m.Name(), Made: true, Filled: &skeinv1.FilledVolume{MomentUnixMs: 1e12, Files: 1, Claim: m.Claim}})
		}
	} else if text := string(body); text != "" && text != "archive" && text != "archive+archive" {
		return nil, apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "the backup is damaged: %q", text)
	}
	return out, nil
}

func (f *fake) GetRestoreProgress(context.Context, *skeinv1.GetRestoreProgressRequest) (*skeinv1.GetRestoreProgressResponse, error) {
	return &skeinv1.GetRestoreProgressResponse{Claim: "wal", DoneBytes: 1 << 30, TotalBytes: 4 << 30}, nil
}

// heldClaim is the name of a claim that already has data.
const heldClaim = "diary"

// heldClaimVolume returns the name of the volume that heldClaim is bound to. A restore changes it.
func (f *fake) heldClaimVolume() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return cmp.Or(f.restored, "pvc-3")
}

func (f *fake) GetBackupProgress(context.Context, *skeinv1.GetBackupProgressRequest) (*skeinv1.ReadProgress, error) {
	return &skeinv1.ReadProgress{BytesRead: 1 << 30, BytesTotal: 4 << 30}, nil
}

func (f *fake) RunBackup(ctx context.Context, req *skeinv1.RunBackupRequest) (*skeinv1.RunBackupResponse, error) {
	if req.GetClaim() == "endless" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &skeinv1.RunBackupResponse{Backup: &skeinv1.StoredBackup{Id: "2026-12-21T030000Z", Base: "2026-12-20T030000Z", Size: 1024}}, nil
}

func (f *fake) ListBackups(_ context.Context, req *skeinv1.ListBackupsRequest) (*skeinv1.ListBackupsResponse, error) {
	if out := claimWithClusterBackups(req); out != nil {
		return out, nil
	}
	if req.GetClaim() == "new" {
		return &skeinv1.ListBackupsResponse{Target: "s3://bucket"}, nil
	}
	at := time.Now().Add(-3 * time.Hour)
	return &skeinv1.ListBackupsResponse{Backups: []*skeinv1.StoredBackup{
		{Id: "2026-12-21T030000Z", Base: "2026-12-20T030000Z", Size: 1024, Volume: "pvc-1", MomentUnixMs: at.UnixMilli(), Group: []string{"wal"}, Problem: "backup 2026-12-21T030000Z is missing"},
		{Id: "2026-12-20T030000Z", Size: 3 * gib, Volume: "pvc-1", MomentUnixMs: at.Add(-24 * time.Hour).UnixMilli()},
	}}, nil
}
