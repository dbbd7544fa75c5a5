package volume

import (
	"context"
	"io"
	"os"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// totalSize returns the size of the named files, or 0 if one of them is a stream.
func totalSize(names []string) (total int64) {
	for _, name := range names {
		info, err := os.Stat(name)
		if name == "-" || err != nil || !info.Mode().IsRegular() {
			return 0
		}
		total += info.Size()
	}
	return total
}

// showUpload replaces the archives by readers that show their progress.
func (r *restoreOp) showUpload(archives []io.Reader, total int64) (erase func()) {
	bar := r.session.NewBar("restoring " + r.claim)
	counter := bar.Counter(total)
	for i, archive := range archives {
		archives[i] = io.TeeReader(archive, counter)
	}
	return bar.Clear
}

// showDownload shows the progress of a node's downloads until the result is called.
func (r *restoreOp) showDownload(ctx context.Context) (stop func()) {
	return pollProgress(ctx, r.session, "restoring "+r.claim, func(ctx context.Context) (action string, done, total int64) {
		req := &skeinv1.GetRestoreProgressRequest{Namespace: r.cluster.Namespace, Claim: r.claim}
		progress, _ := r.cluster.GetRestoreProgress(ctx, req) // the restore reports its own errors
		return "restoring " + progress.GetClaim(), progress.GetDoneBytes(), progress.GetTotalBytes()
	})
}
