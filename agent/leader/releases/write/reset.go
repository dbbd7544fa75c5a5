package write

import (
	"context"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// ResetJob makes a Job that has ended run again. It keeps the object, which has passed admission. The
// Job's controller would count the earlier Pods, so it first deletes them, and returns one while any is left.
func (c *Client) ResetJob(ctx context.Context, key state.Key) (remaining string, _ error) {
	row, exists := c.term.Store.Get(key)
	if !exists {
		return "", nil
	}
	pods := func() []*cache.Pod {
		c.term.Cache.Lock()
		defer c.term.Cache.Unlock()
		return c.term.Cache.ByOwner[row.UID].Sorted()
	}
	if _, err := c.StopPods(ctx, "because its Job runs again", pods); err != nil {
		return "", err
	}
	if left := pods(); len(left) > 0 {
		return left[0].Key.Name, nil
	}

	job, err := object.Decode[batchv1.Job](row)
	if err != nil {
		return "", err
	}
	job.Status = batchv1.JobStatus{}
	if err := batch.SetRecord(job, batch.RecordOf(&batchv1.Job{})); err != nil {
		return "", err
	}

	op, err := object.Put(job, row.Version)
	if err != nil {
		return "", err
	}
	_, err = c.term.Commit(ctx, []*logv1.Op{op})
	return "", err
}

// ResetFiles makes the claims whose local files a trial writes again record their earlier versions.
func (c *Client) ResetFiles(ctx context.Context, h *history.Copy) error {
	if len(h.Run.Files) == 0 {
		return nil
	}
	earlier, err := c.histories.ReadContent(h, h.Trial.Previous)
	if err != nil {
		return err
	}

	for _, f := range h.Run.Files {
		claim := earlier.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: f.Claim})
		if claim == nil || f.State != release.FilePending {
			continue
		}

		values := annotationsOf(claim, release.AnnotationChecksum, release.AnnotationFileIndex)
		if err := c.annotate(ctx, ClusterActor(UndoManager(h)), object.KeyOf(claim), values); err != nil {
			return err
		}
	}
	return nil
}
