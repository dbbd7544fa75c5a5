package volumes_test

import (
	"context"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// crowdedNode plays both the node of a 40-byte volume and the node of its replica.
type crowdedNode struct {
	backend.Backups
	backend.VolumeCopies
	free   int64 // as last measured, of 100 bytes
	full   bool  // a local copy fails
	update *skeinv1.CopyVolumeResponse
	calls  []string
}

func (n *crowdedNode) VolumeUsage(context.Context, map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return &skeinv1.VolumeUsageResponse{DiskBytes: 100, FreeBytes: n.free, Volumes: []*skeinv1.VolumeUsage{{Id: "v", Bytes: 40}}}, nil
}

func (n *crowdedNode) CopyNow(_ context.Context, node, _ string, progress func(*skeinv1.CopyVolumeResponse) error) error {
	n.calls = append(n.calls, "update")
	n.update.Node = node
	return progress(n.update)
}

func (n *crowdedNode) Store(_ context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	if req.GetSource().GetAside() == backupsource.Replica {
		n.calls = append(n.calls, "replica")
		return &skeinv1.StoreVolumeResponse{}, nil
	}

	n.calls = append(n.calls, "copy")
	if n.full {
		return nil, backupsource.ErrNoRoom
	}
	return &skeinv1.StoreVolumeResponse{}, nil
}

func TestBackupReadsOnlyUpdatedReplica(t *testing.T) {
	for name, tc := range map[string]struct {
		free              int64
		full, updateFails bool
		calls             []string
	}{
		"room":                       {free: 60, calls: []string{"copy"}},
		"no room":                    {free: 30, full: true, calls: []string{"update", "replica"}},
		"stale measurement":          {free: 60, full: true, calls: []string{"copy", "update", "replica"}},
		"little room and no replica": {free: 47, updateFails: true, calls: []string{"update", "copy"}},
		"no room and no replica":     {free: 30, full: true, updateFails: true, calls: []string{"update", "copy"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			n := &crowdedNode{free: tc.free, full: tc.full, update: &skeinv1.CopyVolumeResponse{Done: true, TimeMs: 1}}
			if tc.updateFails {
				n.update = &skeinv1.CopyVolumeResponse{Done: true, Problem: "n2 is down"}
			}
			w.Server.Cfg.Format = func() uint32 { return backupsource.PacksFormat - 1 }
			w.Server.Cfg.Backups = n
			w.Server.Cfg.Copies = n
			w.Server.Cfg.Volumes = n
			_, err := w.Server.StoreVolume(t.Context(), w.Server.Cfg.Name, &skeinv1.StoreVolumeRequest{Source: &skeinv1.BackupSource{Volume: "v"}})
			if fails := tc.full && tc.updateFails; fails != (err != nil) || fails && !strings.Contains(err.Error(), "n2 is down") {
				t.Errorf("StoreVolume() = %v; want a failure that names the replica's problem: %v", err, fails)
			}
			if diff := cmp.Diff(tc.calls, n.calls); diff != "" {
				t.Errorf("calls (-want +got):\n%s", diff)
			}
		})
	}
}

func TestBackupInPacksNeedsNoReplica(t *testing.T) {
	w := apitest.New(t)
	n := &crowdedNode{free: 30}
	w.Server.Cfg.Backups = n
	w.Server.Cfg.Copies = n
	w.Server.Cfg.Volumes = n

	_, err := w.Server.StoreVolume(t.Context(), w.Server.Cfg.Name, &skeinv1.StoreVolumeRequest{Source: &skeinv1.BackupSource{Volume: "v"}})
	if err != nil || len(n.calls) != 1 {
		t.Errorf("StoreVolume() = %v after the calls %q, want one read of the volume", err, n.calls)
	}
}
