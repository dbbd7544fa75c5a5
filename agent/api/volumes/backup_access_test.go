package volumes_test

import (
	"context"
	"errors"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/volumes"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A non-voter must not be able to access another node's volumes.
func TestOnlyVotersReadAndFillVolumes(t *testing.T) {
	w := apitest.New(t)
	p := &volumes.BackupPeerHandler{Server: volumes.New(w.Backend)}
	calls := map[string]func() error{
		"ArchiveVolume": func() error {
			return p.ArchiveVolume(t.Context(), nil, skeinv1connect.VolumeBackupPeerServiceArchiveVolumeServerStream{})
		},
		"ArchiveVolumeBlocks": func() error {
			return p.ArchiveVolumeBlocks(t.Context(), skeinv1connect.VolumeBackupPeerServiceArchiveVolumeBlocksServerStream{})
		},
		"GetDownloadProgress": func() error {
			return apitest.ErrorOf(p.GetDownloadProgress(t.Context(), nil))
		},
		"GetReadProgress": func() error {
			return apitest.ErrorOf(p.GetReadProgress(t.Context(), nil))
		},
		"FillVolume": func() error {
			return apitest.ErrorOf(p.FillVolume(t.Context(), skeinv1connect.VolumeBackupPeerServiceFillVolumeServerStream{}))
		},
		"StoreVolume":  func() error { return apitest.ErrorOf(p.StoreVolume(t.Context(), nil)) },
		"VerifyStored": func() error { return apitest.ErrorOf(p.VerifyStored(t.Context(), nil)) },
	}
	methods := skeinv1.File_skein_v1_volumebackup_proto.Services().ByName("VolumeBackupPeerService").Methods()
	for i := range methods.Len() {
		name := string(methods.Get(i).Name())
		if calls[name] == nil {
			t.Errorf("%s is not covered by this test", name)
			continue
		}
		var apiErr *backend.Error
		if err := calls[name](); !errors.As(err, &apiErr) || apiErr.Code != connect.CodePermissionDenied {
			t.Errorf("%s from a non-voter: got %v, want permission denied", name, err)
		}
	}
}

// storeRecorder records the target that a node receives for a backup.
type storeRecorder struct {
	backend.Backups
	target *skeinv1.BackupTarget
}

func (s *storeRecorder) Store(_ context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	s.target = req.GetTarget()
	return &skeinv1.StoreVolumeResponse{}, nil
}

func TestBackupNodeGetsNoDecryptionKey(t *testing.T) {
	w := apitest.New(t)
	s := &storeRecorder{}
	w.Server.Cfg.Backups = s
	req := &skeinv1.StoreVolumeRequest{Target: &skeinv1.BackupTarget{Bucket: "b", Recipients: []string{"age1x"}, Identity: "AGE-SECRET-KEY-1X"}}
	if _, err := w.Server.StoreVolume(t.Context(), w.Server.Cfg.Name, req); err != nil {
		t.Fatal(err)
	}
	if s.target.GetIdentity() != "" || len(s.target.GetRecipients()) != 1 {
		t.Errorf("the node received target %v, want one recipient and no identity", s.target)
	}
}
