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

// What a node without a vote asks of another's volumes is refused.
func TestOnlyVotersReadAndFillVolumes(t *testing.T) {
	w := apitest.New(t)
	p := &volumes.BackupPeerHandler{Server: volumes.New(w.Backend)}
	calls := map[string]func() error{
		"ArchiveVolume": func() error {
			return p.ArchiveVolume(t.Context(), nil, skeinv1connect.VolumeBackupPeerServiceArchiveVolumeServerStream{})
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
			t.Errorf("%s is tried by nobody", name)
			continue
		}
		var refusal *backend.Error
		if err := calls[name](); !errors.As(err, &refusal) || refusal.Code != connect.CodePermissionDenied {
			t.Errorf("%s of a node without a vote: %v", name, err)
		}
	}
}

// A storer remembers what a node is told to make a backup with.
type storer struct {
	backend.Backups
	told *skeinv1.BackupTarget
}

func (s *storer) Store(_ context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	s.told = req.GetTarget()
	return &skeinv1.StoreVolumeResponse{}, nil
}

func TestWhoMakesABackupGetsNoKeyThatOpensOthers(t *testing.T) {
	w := apitest.New(t)
	s := &storer{}
	w.Server.Cfg.Backups = s
	req := &skeinv1.StoreVolumeRequest{Target: &skeinv1.BackupTarget{Bucket: "b", Recipients: []string{"age1x"}, Identity: "AGE-SECRET-KEY-1X"}}
	if _, err := w.Server.StoreVolume(t.Context(), w.Server.Cfg.Name, req); err != nil {
		t.Fatal(err)
	}
	if s.told.GetIdentity() != "" || len(s.told.GetRecipients()) != 1 {
		t.Errorf("the node is told %v", s.told)
	}
}
