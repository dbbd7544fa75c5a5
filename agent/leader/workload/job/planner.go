package job

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func (c *Controller) propose(obj object.Object, row *state.Row, gone map[state.Key]bool, now time.Time) (*workload.Proposal, error) {
	u := &update{Controller: c, row: row, gone: gone, info: c.jobs[row.UID]}
	if u.info == nil {
		return nil, nil // the Job is not cached yet; caching it will enqueue it
	}
	u.job = obj.(*batchv1.Job)
	u.now = now
	u.out.About = controller.AboutObject(obj)
	if gone == nil {
		if adopted, err := u.adoptPods(); err != nil || adopted {
			return &u.out, err
		}
	}
	return &u.out, u.write()
}

// Replicas returns the desired number of concurrent Pods.
func (c *Controller) Replicas(key state.Key) int {
	if k := c.jobs[c.UIDOf(key)]; k != nil {
		return k.desired
	}
	return 0
}

// Leaves returns false for a finished Pod, because its status and logs are still useful. A Pod that
// may still be running on a lost node is only removed after its lease expires.
func (c *Controller) Leaves(p *cache.Pod, _ workload.Cause) bool { return !p.Finished() || p.Deleting }

// Images lists the images of Jobs that still need Pods, including Jobs in backoff.
func (c *Controller) Images(each func(names []string)) {
	for _, k := range c.jobs {
		each(k.images)
	}
}
