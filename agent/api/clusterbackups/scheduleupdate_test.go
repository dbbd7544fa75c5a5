package clusterbackups_test

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (w *world) putSchedule(req *skeinv1.PutBackupScheduleRequest) (_ *skeinv1.BackupScheduleInfo, notices string) {
	w.T.Helper()
	out, err := w.client.PutBackupSchedule(w.T.Context(), req)
	if err != nil {
		w.T.Fatal(err)
	}
	return out.GetSchedule(), strings.Join(out.GetNotices(), "\n")
}

func TestReplacedScheduleKeepsItsPeriod(t *testing.T) {
	t.Parallel()
	w := start(t)
	req := serveScheduleBucket(t, w)
	for _, step := range []struct {
		name       string
		chosen     *bool
		days, want int64
	}{
		{"the default of a new schedule", new(false), 30, 30},
		{"a longer period", new(true), 365, 365},
		{"no flag", new(false), 30, 365},
		{"a shorter period without the field", nil, 30, 365},
		{"a longer period without the field", nil, 400, 400},
		{"an explicit default", new(true), 30, 30},
	} {
		req.KeepChosen = step.chosen
		req.KeepSeconds = step.days * secondsPerDay
		if info, _ := w.putSchedule(req); info.GetKeepSeconds() != step.want*secondsPerDay {
			t.Errorf("%s: backups are kept for %d days, want %d", step.name, info.GetKeepSeconds()/secondsPerDay, step.want)
		}
	}
}

func TestShorterRetentionIsReviewed(t *testing.T) {
	t.Parallel()
	w := start(t)
	req := serveScheduleBucket(t, w)
	req.KeepChosen = new(true)
	req.KeepSeconds = 6 * 60
	if _, notices := w.putSchedule(req); !strings.Contains(notices, "runs every 60m; m means minutes") {
		t.Errorf("--keep 6m for an hourly schedule: got the notices %q", notices)
	}

	req.KeepSeconds = 365 * secondsPerDay
	info, _ := w.putSchedule(req)
	started := time.Now()
	for i := range 5 {
		w.Backend.Cfg.Now = func() time.Time { return started.Add(time.Duration(i) * time.Second) }
		if _, _, err := w.Server.ClusterBackups.CreateBackup(t.Context(), w.schedule(info.GetName())); err != nil {
			t.Fatal(err)
		}
	}
	w.Backend.Cfg.Now = func() time.Time { return started.Add(10 * 24 * time.Hour) }

	req.KeepSeconds = 6 * 60
	if _, err := w.client.PutBackupSchedule(t.Context(), req); err == nil || !strings.Contains(err.Error(), "--keep 6m would delete 3 of the 5") {
		t.Errorf("--keep 6m with older backups: got %v", err)
	}
	req.KeepSeconds = 20 * secondsPerDay
	if _, notices := w.putSchedule(req); notices != "" {
		t.Errorf("a period that covers all backups: got the notices %q", notices)
	}
	req.KeepSeconds = secondsPerDay
	if _, notices := w.putSchedule(req); !strings.Contains(notices, "will delete 3 of the 5") {
		t.Errorf("a period that covers no backup: got the notices %q", notices)
	}
}

func TestCheckPercent(t *testing.T) {
	t.Parallel()
	w := start(t)
	req := serveScheduleBucket(t, w)
	for i, step := range []struct {
		requested *int32
		want      int32
	}{{nil, 10}, {new(int32(0)), 0}, {nil, 0}, {new(int32(50)), 50}, {nil, 50}} {
		req.CheckPercent = step.requested
		info, _ := w.putSchedule(req)
		if enabled := w.schedule(info.GetName()).Spec.CheckPacks; info.GetCheckPercent() != step.want || enabled != (step.want > 0) {
			t.Errorf("step %d: got %d%% (enabled: %v), want %d%%", i, info.GetCheckPercent(), enabled, step.want)
		}
	}

	req.CheckPercent = new(int32(101))
	if err := apitest.ErrorOf(w.client.PutBackupSchedule(t.Context(), req)); connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("101%%: got %v, want a refusal", err)
	}
}
