package volumes

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// transferInterval is how often the progress of a move or a conversion is sampled.
const transferInterval = time.Second

// estimateSize returns a function that reports the size of volumes on a node, or 0 while it is unknown.
// Measuring a directory is expensive, so the node is asked only if ctx lasts for transferInterval.
func (s *Server) estimateSize(ctx context.Context, node string, ids ...string) func() int64 {
	var size atomic.Int64
	if s.Cfg.Volumes == nil {
		return size.Load
	}

	timer := time.AfterFunc(transferInterval, func() {
		usage, _ := s.usageOf(ctx, node) // after an error, the progress lacks its total
		for _, v := range usage.GetVolumes() {
			if slices.Contains(ids, v.GetId()) {
				size.Add(v.GetBytes())
			}
		}
	})
	context.AfterFunc(ctx, func() { timer.Stop() })
	return size.Load
}

// A moveTransfer describes the copy that a move waits for while its Pods keep running.
type moveTransfer struct {
	*Server

	size   func() int64 // of a directory's group; nil until it is needed
	queued time.Time    // when the transfer was last seen waiting, such as for one to another node
}

// describe returns "" if the progress is unknown.
func (t *moveTransfer) describe(ctx context.Context, v *corev1.PersistentVolume, move *storage.VolumeMove) string {
	if storage.OwnershipOf(v).Mirrored {
		return t.describeResync(v, move)
	}

	callCtx, cancel := context.WithTimeout(ctx, transferInterval)
	defer cancel()

	req := &skeinv1.GetReadProgressRequest{Volume: v.Spec.CSI.VolumeHandle, ReplicaNode: move.To}
	progress, err := t.readProgressOn(callCtx, storage.VolumeNode(v), req)
	if err != nil {
		return ""
	}
	if progress.GetBytesRead() == 0 {
		t.queued = time.Now()
		return ""
	}

	total := progress.GetBytesTotal()
	if total == 0 { // the first transfer to that node
		total = t.groupSize(ctx, v)
	}
	elapsed := min(time.Since(move.Since), time.Since(t.queued))
	return "copying: " + bytesize.Progress(progress.GetBytesRead(), total, elapsed)
}

func (t *moveTransfer) groupSize(ctx context.Context, v *corev1.PersistentVolume) int64 {
	if t.size == nil {
		group, _ := object.VolumeGroup(t.Cfg.Consensus.Store(), v) // after an error, the progress lacks its total
		var ids []string
		for _, member := range group {
			ids = append(ids, member.Spec.CSI.VolumeHandle)
		}
		t.size = t.estimateSize(ctx, storage.VolumeNode(v), ids...)
	}
	return t.size()
}

func (t *moveTransfer) describeResync(v *corev1.PersistentVolume, move *storage.VolumeMove) string {
	if t.Cfg.MirrorReports == nil {
		return ""
	}

	primary, _ := t.Cfg.MirrorReports(storage.VolumeNode(v), v.Spec.CSI.VolumeHandle)
	for _, m := range primary.Mirrors {
		if m.Node == move.To && m.Remaining > 0 && m.Total >= m.Remaining {
			return "copying: " + bytesize.Progress(m.Total-m.Remaining, m.Total, time.Since(move.Since))
		}
	}
	return ""
}

// A conversionTransfer describes the first copy of a conversion, which reports only coarse steps.
type conversionTransfer struct {
	size    func() int64
	percent int32
	elapsed time.Duration // when percent was reached
}

// describe returns "" unless that copy is running, and its size is known. move may be nil.
func (t *conversionTransfer) describe(move *storage.VolumeMove) string {
	if !move.Converts() || move.Stopping || move.Problem != "" {
		return ""
	}
	if move.Percent != t.percent {
		t.percent = move.Percent
		t.elapsed = time.Since(move.Since)
	}

	size := t.size()
	if size == 0 {
		return ""
	}
	return "copying: " + bytesize.Progress(size*int64(t.percent)/100, size, t.elapsed)
}
