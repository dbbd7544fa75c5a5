package backup

import (
	"context"
	"crypto/sha256"
	"fmt"
	"iter"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/crypto/scrypt"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// incremental identifies the packs that the cluster writes with these keys.
func (k *backupKeys) incremental(ctx context.Context, cluster *client.Cluster) (*clusterbackup.Incremental, error) {
	out, err := cluster.GetBackupSecret(ctx, &skeinv1.GetBackupSecretRequest{})
	if err != nil {
		return nil, err
	}
	inc := &clusterbackup.Incremental{Secret: out.GetSecret(), NewKey: k.newKey}
	if k.passphrase == "" {
		sum := sha256.Sum256([]byte(strings.Join(slices.Compact(slices.Sorted(slices.Values(k.recipients))), "\n")))
		inc.Fingerprint = sum[:]
		return inc, nil
	}
	// A schedule stores the fingerprint, so a guess must cost as much as it does against age.
	inc.Fingerprint, err = scrypt.Key([]byte(k.passphrase), inc.Secret, 1<<18, 8, 1, sha256.Size)
	runtime.GC() // free scrypt's 256 MiB before newKey needs them again
	return inc, err
}

func writeBackup(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, store clusterbackup.Store, inc *clusterbackup.Incremental, opt clusterbackup.Options) (*clusterbackup.Record, *clusterbackup.Contents, error) {
	// The heap consists of buffers and block IDs, so frequent collections cost little.
	const gcPercent = 20
	previous := debug.SetGCPercent(gcPercent)
	defer debug.SetGCPercent(previous)

	w, err := clusterbackup.Begin(c.Context, store, inc, opt)
	if err != nil {
		return nil, nil, err
	}
	if w.Fresh() {
		s.Warn([]string{clusterbackup.FreshSetNotice})
	}
	record, contents, err := w.Export(exportBlocks(cluster, opt.Namespace, excludePatterns(c)))
	if err != nil {
		return nil, nil, err
	}
	// Free the packs of backups whose directories were deleted by hand.
	if _, err := clusterbackup.Remove(c.Context, store, nil, s.Now(), nil); err != nil {
		s.Warn([]string{fmt.Sprintf("unused packs were not deleted: %v", err)})
	}
	return record, contents, nil
}

func exportBlocks(cluster *client.Cluster, namespace string, exclude []string) clusterbackup.BlockSource {
	const batch = 256 << 10 // bytes
	return func(ctx context.Context, key *blocks.Key, known iter.Seq[blocks.ID], send func(*skeinv1.ExportClusterResponse) error) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := cluster.ExportClusterBlocks(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // the outcome is already known
		// If a send fails, Receive returns the cause.
		req := &skeinv1.ExportClusterBlocksRequest{
			Namespace: namespace, Exclude: exclude, BlockKey: key[:], AllowIncomplete: true, AllowFrames: true, AllowHostPaths: true,
		}
		req.Known = make([]byte, 0, batch)
		for id := range known {
			req.Known = append(req.Known, id[:]...)
			if len(req.GetKnown()) >= batch {
				if stream.Send(req) != nil {
					break
				}
				req = &skeinv1.ExportClusterBlocksRequest{Known: make([]byte, 0, batch)}
			}
		}
		_ = stream.Send(req)
		_ = stream.CloseSend()
		return forward(stream.Receive, send)
	}
}
