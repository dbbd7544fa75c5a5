package diagnose

import (
	"context"
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
)

// addNotificationProblems reports the targets that are paused or whose last delivery failed, and
// notes silences. Only administrators see the error, because it may name the server.
func (dg *Diagnoser) addNotificationProblems(ctx context.Context, o *Overview) error {
	store := dg.Cfg.Consensus.Store()
	for _, row := range store.List(cluster.KindNotificationTarget, "", "") {
		t, err := object.Shared[cluster.NotificationTarget](row)
		if err != nil {
			return err
		}
		if t.Spec.Paused {
			resume := "skein notify resume " + t.Name
			o.add(objectProblem(row.Key, "paused", fmt.Sprintf("notification target %s is paused after a restore and gets no messages (run %q)", t.Name, resume)).withRemedy(resume))
		}
		if t.Status.Error == "" {
			continue
		}
		text := "notification target " + t.Name + ": the last delivery failed"
		if dg.Allowed(ctx, authz.Action("list", authz.APIGroup, authz.ResourceNotifications)) {
			text += ": " + t.Status.Error
		}
		o.add(objectProblem(row.Key, "delivery", text).withRemedy("skein notify test " + t.Name))
	}
	active := 0
	for _, row := range store.List(cluster.KindNotificationSilence, "", "") {
		s, err := object.Shared[cluster.NotificationSilence](row)
		if err != nil {
			return err
		}
		hidesNote := strings.HasPrefix(s.Spec.Object, neglect.SilenceKind+"/")
		if !hidesNote && dg.Cfg.Now().Before(s.Spec.Until.Time) {
			active++
		}
	}
	if active > 0 {
		o.Notes = append(o.Notes, fmt.Sprintf(`active notification silences: %d (see "skein notify ls")`, active))
	}
	return nil
}
