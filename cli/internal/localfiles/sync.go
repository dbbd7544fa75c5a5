package localfiles

import (
	"context"
	"fmt"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Supported reports whether a cluster writes local files itself.
func Supported(ctx context.Context, cluster *client.Cluster) (bool, error) {
	version, err := cluster.Version(ctx, &skeinv1.VersionRequest{})
	return version.GetRunsReleases(), err
}

// Sync writes the edits of dir into its claim outside a release, for a one-off Pod. A running service
// that mounts an edited file individually sees the old one until the next apply restarts it.
func Sync(ctx context.Context, c Checker, dir compose.LocalCopy) error {
	edit, recorded, err := c.Compare(ctx, dir)
	if edit == nil {
		return err
	}
	if err := c.skipUnmanaged(ctx, dir, edit); err != nil {
		return err
	}
	if err := Upload(ctx, c.Cluster, []compose.LocalCopy{dir}, []*skeinv1.LocalFiles{edit}); err != nil {
		return err
	}

	if !edit.GetRecordOnly() {
		req := &skeinv1.WriteFilesRequest{Namespace: c.Cluster.Namespace, Claim: dir.Claim, From: recorded, To: edit.GetIndex()}
		resp, err := c.Cluster.WriteFiles(client.Idempotent(ctx), req)
		switch {
		case err != nil:
			return err
		case resp.GetConflict() != "":
			c.Warn(dir, ConflictHint, "has changed, but was not copied into volume %s: %s has also changed in the volume", dir.Claim, resp.GetConflict())
			return nil
		case resp.GetWritten() > 0:
			fmt.Fprintf(c.Session.Stdout, "persistentvolumeclaim/%s updated from %s: %s\n",
				textutil.Sanitize(dir.Claim), textutil.Sanitize(dir.Path), FilesText(int(resp.GetWritten())))
		}
	}
	return Record(ctx, c.Cluster, dir.Claim, State{Checksum: edit.GetChecksum(), Index: edit.GetIndex()})
}
