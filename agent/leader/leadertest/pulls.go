package leadertest

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// SlowPull is how long a node takes to pull an image with the tag "slow" for a Pod's successor.
const SlowPull = 30 * time.Second

// pullNextImages answers the request on a Pod for the images of its successor. The tags "missing"
// and "away" fail as they do in scripts.
func (w *World) pullNextImages(ctx context.Context, key state.Key, request *core.NextImages) {
	c := corev1.PodCondition{Type: request.Condition(), Status: corev1.ConditionTrue, Reason: core.ReasonPulled}
	image := request.Images[0].Image
	switch _, tag, _ := strings.Cut(image, ":"); tag {
	case "slow":
		wait(ctx, SlowPull)
	case "missing":
		wait(ctx, 2*time.Second)
		c.Status = corev1.ConditionFalse
		c.Reason = "ImagePullBackOff"
		c.Message = "pull image " + image + ": registry docker.io: 404 image or tag not found"
	case "away":
		c.Status = corev1.ConditionFalse
		c.Reason = "ErrImagePull"
		c.Message = "pull image " + image + ": registry docker.io: connection refused"
	}
	for ctx.Err() == nil {
		row, ok := w.Store.Get(key)
		if !ok {
			return
		}
		p := Decode[corev1.Pod](w, row)
		if current := core.NextImagesOf(p); current == nil || current.Condition() != c.Type {
			return
		}
		p.Status.Conditions = append(slices.DeleteFunc(p.Status.Conditions, func(old corev1.PodCondition) bool { return core.IsNextImagesCondition(old.Type) }), c)
		op, err := object.Put(p, row.Version)
		if err != nil {
			w.T.Error(err)
			return
		}
		if _, err := w.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err == nil {
			return
		}
		wait(ctx, time.Millisecond)
	}
}
