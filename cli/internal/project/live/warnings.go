package live

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/options"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ShownWarnings returns the digests of the warnings of a project's last successful apply. After an
// error it returns none, so that all warnings are printed.
func ShownWarnings(ctx context.Context, opt *options.Options, namespace string) []uint32 {
	cluster, err := opt.Connect()
	if err != nil {
		return nil
	}
	resp, _ := cluster.ListShownWarnings(ctx, &skeinv1.ListShownWarningsRequest{Namespace: namespace})
	return resp.GetDigests()
}

// RecordShownWarnings stores the standing warnings of an apply that has succeeded. After an error, the
// next apply prints them again.
func RecordShownWarnings(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster) {
	digests := slices.Compact(slices.Sorted(slices.Values(s.StandingWarnings)))
	if slices.Equal(digests, s.ShownWarnings) {
		return
	}
	_, _ = cluster.RecordShownWarnings(ctx, &skeinv1.RecordShownWarningsRequest{Namespace: cluster.Namespace, Digests: digests})
}
