package cli

import (
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (f *fake) RolloutStatus(context.Context, *skeinv1.RolloutStatusRequest) (*skeinv1.RolloutStatusResponse, error) {
	resp := &skeinv1.RolloutStatusResponse{Text: "rolling out: 1 of 3 Pods updated to revision 3; 3 available in total"}
	if f.currentMode() == "noleader" {
		resp.AgeMs = 3200
	}
	return resp, nil
}

func (f *fake) RolloutHistory(_ context.Context, req *skeinv1.RolloutHistoryRequest) (*skeinv1.RolloutHistoryResponse, error) {
	if req.GetObject().GetKind() == "cronjob" {
		resp := &skeinv1.RolloutHistoryResponse{Table: &skeinv1.Table{Columns: []string{"TIME", "JOB", "STATUS", "DURATION", "EXIT", "OUTPUT"}}}
		if req.GetObject().GetName() != "new" {
			resp.Table.Rows = []*skeinv1.TableRow{
				{Cells: []string{"2026-12-21 03:00 CET", "backup-29964120", "Complete", "41s", "0", "wrote 3.1 GB"}},
				{Cells: []string{"2026-12-20 03:00 CET", "-", "Missed", "-", "-", "the cluster had no leader at the scheduled time"}},
			}
		}
		return resp, nil
	}
	switch req.GetRevision() {
	case 0:
		if req.GetObject().GetName() == "new" {
			return &skeinv1.RolloutHistoryResponse{Table: &skeinv1.Table{Columns: []string{"REVISION"}}}, nil
		}
		return &skeinv1.RolloutHistoryResponse{Table: &skeinv1.Table{
			Columns: []string{"REVISION", "AGE", "IMAGES", "CHANGE-CAUSE", "STATE"},
			Rows: []*skeinv1.TableRow{
				{Key: "default/web-b", Cells: []string{"3", ago(30 * time.Hour), "skein/demo:bad", "<none>", "failed"}},
				{Key: "default/web-a", Cells: []string{"2", ago(49 * time.Hour), "skein/demo:v1", "ticket 17", "current"}},
			},
		}}, nil
	case 2:
		return &skeinv1.RolloutHistoryResponse{Text: "Name:  web-a\nState:  current\n"}, nil
	}
	return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, "available revisions: 3, 2", "deployment %q has no revision %d; nothing was changed", req.GetObject().GetName(), req.GetRevision())
}

func (f *fake) ChangeRollout(_ context.Context, req *skeinv1.ChangeRolloutRequest) (*skeinv1.ChangeRolloutResponse, error) {
	if req.GetDryRun() != nil {
		req = req.GetDryRun()
	}
	messages := map[skeinv1.RolloutChange]string{
		skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO: fmt.Sprintf("back to revision %d", max(2, req.GetToRevision())), skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE: "paused",
		skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME: "resumed", skeinv1.RolloutChange_ROLLOUT_CHANGE_PROMOTE: "promoted", skeinv1.RolloutChange_ROLLOUT_CHANGE_ABORT: "back to revision 2",
	}
	return &skeinv1.ChangeRolloutResponse{
		Applied: &skeinv1.Applied{Object: deploy(req.GetObject().GetName()), Action: "configured", Generation: 4, Awaitable: true}, Message: messages[req.GetChange()],
	}, nil
}
