package client

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"sync/atomic"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/protocol/compat"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A formatGuard keeps a command from changing a cluster that is too old for this CLI.
type formatGuard struct {
	version   func(context.Context, *skeinv1.VersionRequest) (*skeinv1.VersionResponse, error)
	supported atomic.Bool // a response has shown that the cluster is recent enough
}

// CheckRelease refuses a cluster that is too old for this CLI. Every call that can change the cluster does
// that by itself, so it is only for commands that have much to do before their first one.
func (c *Cluster) CheckRelease(ctx context.Context) error { return c.formats.check(ctx) }

func (g *formatGuard) intercept(next connect.ClientFunc) connect.ClientFunc {
	return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
		if !readOnly[spec.Procedure] {
			if err := g.check(ctx); err != nil {
				return nil, err
			}
		}
		return next(ctx, spec)
	}
}

// check sends a request only if no earlier response has had the cluster's format.
func (g *formatGuard) check(ctx context.Context) error {
	if g.supported.Load() {
		return nil
	}

	// The values of ctx describe another call, with its headers and its attempts.
	own, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()

	version, err := g.version(own, &skeinv1.VersionRequest{})
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return err
	case version.GetPlacesProjects(): // came with compat.PreviousFormat
		g.supported.Store(true)
		return nil
	case version.GetLeader() == "":
		return nil // the node may not know the cluster's format, and cannot change the cluster
	}
	return RefuseOld(compat.Check(compat.Node, "the cluster", 0))
}

// RefuseOld adds the hint to an error of compat.Check. It returns other errors unchanged.
func RefuseOld(err error) error {
	if tooOld, ok := errors.AsType[*compat.TooOldError](err); ok {
		return clierr.Failed(tooOld.Hint(), "%v", tooOld)
	}
	return err
}

// formatTransport sends the CLI's format, and passes that of the cluster to a formatGuard.
type formatTransport struct {
	base  http.RoundTripper
	guard *formatGuard
}

func (t formatTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(compat.Header, strconv.Itoa(compat.Format))
	resp, err := t.base.RoundTrip(r)
	if err != nil {
		return nil, err
	}

	format, err := strconv.ParseUint(resp.Header.Get(compat.Header), 10, 32)
	if err == nil && format >= compat.PreviousFormat {
		t.guard.supported.Store(true)
	}
	return resp, nil
}
