package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/client"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A restoredCluster has one paused and one active setting of each kind. It writes each change to
// the command's output, so that a test sees their order.
type restoredCluster struct {
	skeinv1connect.ClusterServiceClient
	skeinv1connect.ClusterBackupServiceClient
	skeinv1connect.NotificationServiceClient
	skeinv1connect.DNSServiceClient

	out      strings.Builder
	changes  []string
	zonesErr error
	problem  string // of a record, after a takeover
}

func (r *restoredCluster) change(name string) {
	r.changes = append(r.changes, name)
	fmt.Fprintln(&r.out, "changed", name)
}

func (r *restoredCluster) client() *client.Cluster {
	return &client.Cluster{ClusterServiceClient: r, ClusterBackupServiceClient: r, NotificationServiceClient: r, DNSServiceClient: r}
}

func (*restoredCluster) ListBackupSchedules(context.Context, *skeinv1.ListBackupSchedulesRequest) (*skeinv1.ListBackupSchedulesResponse, error) {
	schedules := []*skeinv1.BackupScheduleInfo{{Name: "nightly", Paused: true}, {Name: "active"}}
	return &skeinv1.ListBackupSchedulesResponse{Schedules: schedules, PausedVolumeSchedules: []string{"volumes/shop"}}, nil
}

func (r *restoredCluster) ResumeBackupSchedule(_ context.Context, req *skeinv1.ResumeBackupScheduleRequest) (*skeinv1.ResumeBackupScheduleResponse, error) {
	r.change(req.GetName())
	return &skeinv1.ResumeBackupScheduleResponse{Resumed: true}, nil
}

func (*restoredCluster) ListNotifications(context.Context, *skeinv1.ListNotificationsRequest) (*skeinv1.ListNotificationsResponse, error) {
	return &skeinv1.ListNotificationsResponse{Targets: []*skeinv1.NotificationTargetInfo{{Name: "ops", Paused: true}, {Name: "active"}}}, nil
}

func (r *restoredCluster) ResumeNotificationTarget(_ context.Context, req *skeinv1.ResumeNotificationTargetRequest) (*skeinv1.ResumeNotificationTargetResponse, error) {
	r.change(req.GetName())
	return &skeinv1.ResumeNotificationTargetResponse{}, nil
}

func (*restoredCluster) Get(context.Context, *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	const pools = `{"items": [{"metadata": {"name": "public"}, "status": {"paused": true}}, {"metadata": {"name": "active"}}]}`
	return &skeinv1.GetResponse{Document: []byte(pools)}, nil
}

func (r *restoredCluster) Patch(_ context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	if string(req.GetMergePatch()) != `{"metadata":{"annotations":{"skein.dev/resume":"true"}}}` {
		return nil, errors.New("unexpected patch")
	}
	r.change(req.GetObject().GetName())
	return &skeinv1.PatchResponse{}, nil
}

func (r *restoredCluster) ListZones(context.Context, *skeinv1.ListZonesRequest) (*skeinv1.ListZonesResponse, error) {
	if r.zonesErr != nil {
		return nil, r.zonesErr
	}
	return &skeinv1.ListZonesResponse{Zones: []*skeinv1.ZoneInfo{{Name: "example.com", Paused: true}, {Name: "active"}}}, nil
}

func (r *restoredCluster) TakeOverZone(_ context.Context, req *skeinv1.TakeOverZoneRequest) (*skeinv1.TakeOverZoneResponse, error) {
	r.change(req.GetName())
	return &skeinv1.TakeOverZoneResponse{Zone: &skeinv1.ZoneInfo{Records: []*skeinv1.ZoneRecord{{Name: "www.example.com", Problem: r.problem}}}}, nil
}

func TestResume(t *testing.T) {
	const schedules = "nightly volumes/shop"
	const everything = schedules + " ops public example.com"
	for name, tt := range map[string]struct {
		args     string
		answer   string // if set, the input is a terminal
		zonesErr error
		problem  string

		changes string
		output  []string // in order
		fails   bool
	}{
		"schedules": {
			changes: schedules,
			output:  []string{"skein notify resume ops", "skein annotate addresspool/public skein.dev/resume=true", "skein dns takeover example.com", "--all"},
		},
		"one name":         {args: "volumes/shop", changes: "volumes/shop"},
		"all":              {args: "--all", changes: everything, output: []string{"loses their traffic", "loses its visitors", "changed nightly"}},
		"confirmed":        {args: "--all", answer: "y\n", changes: everything},
		"declined":         {args: "--all", answer: "n\n", output: []string{"loses its visitors", "replace the original?"}, fails: true},
		"not asked":        {args: "--all --yes", answer: "n\n", changes: everything},
		"failed takeover":  {args: "--all", problem: "the name has a CNAME record", changes: everything, fails: true},
		"failed listing":   {zonesErr: errors.New("broken"), changes: schedules, output: []string{"cannot list everything"}},
		"all, but unknown": {args: "--all", zonesErr: errors.New("broken"), fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := &restoredCluster{zonesErr: tt.zonesErr, problem: tt.problem}
			s, c := commandLine(t, &cluster.out, tt.args)
			if tt.answer != "" {
				s.InTTY = true
				s.Stdin = fileWith(t, tt.answer)
			}

			err := resumePaused(s, c, cluster.client())
			if got := strings.Join(cluster.changes, " "); got != tt.changes || (err != nil) != tt.fails {
				t.Errorf("resumed %q with error %v, want %q and a failure: %t", got, err, tt.changes, tt.fails)
			}
			rest := cluster.out.String()
			for _, want := range tt.output {
				var found bool
				if _, rest, found = strings.Cut(rest, want); !found {
					t.Fatalf("the output lacks %q at its place:\n%s", want, cluster.out.String())
				}
			}
		})
	}
}

func fileWith(t *testing.T, text string) *os.File {
	t.Helper()
	name := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}
