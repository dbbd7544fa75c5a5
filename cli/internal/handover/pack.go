package handover

import (
	"context"
	"io"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// pack writes the files at a volume's path as an archive. It is complete only if pack returns nil.
func pack(ctx context.Context, s *cmdutil.Session, namespace string, v dockerproject.Volume, to io.Writer, progress func(done, total int64)) error {
	// With the name of its claim, the node can write a mirrored volume without a second copy.
	w, err := volumearchive.NewWriter(to, volumearchive.About{Claim: namespace + "/" + v.Claim, Moment: s.Now()})
	if err != nil {
		return err
	}

	if v.File {
		err = volumesource.CopyFile(w, v.Path)
	} else {
		err = volumesource.CopyDir(ctx, w, v.Path, progress)
	}
	if err != nil {
		return err
	}
	return w.Close()
}
