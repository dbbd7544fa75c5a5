package provision

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// copyTimeout limits the wait for new mirrors. The cluster completes them without this command.
	copyTimeout = 10 * time.Minute
	// settleTimeout limits the wait while no mirror is being copied. New nodes need that time to
	// become voters, and to receive images and their first mirror.
	settleTimeout = time.Minute
	// recheckTimeout replaces settleTimeout in a run that has added no node.
	recheckTimeout = 10 * time.Second
	// outlookInterval is long, because each prediction loads a second cache on the leader.
	outlookInterval = 2 * time.Second
)

// An outlook describes how well a cluster is prepared for the loss of a node.
type outlook struct {
	volumes []*skeinv1.VolumeInfo   // the built-in volumes that have a claim
	losses  []*skeinv1.NodeFailover // one for each node that is not lost
}

// An outlookSource is the part of the cluster's API that an outlook is read from.
type outlookSource interface {
	ListVolumes(context.Context, *skeinv1.ListVolumesRequest) (*skeinv1.ListVolumesResponse, error)
	PredictFailover(context.Context, *skeinv1.PredictFailoverRequest) (*skeinv1.PredictFailoverResponse, error)
}

// reportOutlook waits for the mirrors of an existing cluster, and prints what would survive the loss
// of a node. The cluster is complete without it, so a failure is only a warning.
func (r *runner) reportOutlook(ctx context.Context, p *plan, reachable bool) {
	if !reachable {
		fmt.Fprintln(r.session.Stderr, `note: "sudo skein doctor failover" on a node shows what would survive the loss of a server`)
		return
	}

	o, err := r.fetchOutlook(ctx, p)
	switch {
	case ctx.Err() != nil:
		r.session.Warn([]string{`stopped waiting; the cluster completes its mirrors by itself, and "skein doctor failover" shows the result`})
	case err != nil:
		r.session.Warn([]string{`cannot check what would survive the loss of a server; run "skein doctor failover": ` + clierr.From(err).Message})
	default:
		fmt.Fprint(r.session.Text(), textutil.Sanitize(o.describe(p)))
	}
}

// dialContext returns a client for a saved context.
func dialContext(name string) (*client.Cluster, error) {
	config, err := client.LoadConfig()
	if err != nil {
		return nil, err
	}
	saved, exists := client.FindContext(config, name)
	if !exists {
		return nil, fmt.Errorf("the context %s was removed", name)
	}
	return client.Dial(client.Target{ClientContext: saved}, "skein cluster up", client.RequestTimeout(settleTimeout))
}

func (r *runner) fetchOutlook(ctx context.Context, p *plan) (outlook, error) {
	cluster, err := dialContext(p.context)
	if err != nil {
		return outlook{}, err
	}

	settle := recheckTimeout
	if len(p.with(join)) > 0 {
		settle = settleTimeout
	}
	const subject = "cluster"
	defer r.progress.Done(subject, "")
	return awaitOutlook(ctx, cluster, settle, func(text string) { r.progress.Update(subject, "", text) })
}

// awaitOutlook returns the outlook once waiting would not improve it, or after a timeout. settle
// limits the time in which no mirror is being copied.
func awaitOutlook(ctx context.Context, source outlookSource, settle time.Duration, status func(string)) (outlook, error) {
	start := time.Now()
	lastCopying := start
	for {
		o, err := readOutlook(ctx, source)
		if err != nil && !client.IsTransient(err) {
			return outlook{}, err
		}

		pending, copying := o.pending()
		if copying {
			lastCopying = time.Now()
		}
		settled := err == nil && pending == ""
		if settled || time.Since(lastCopying) >= settle || time.Since(start) >= copyTimeout {
			return o, err
		}

		status(pending)
		if !client.Sleep(ctx, outlookInterval) {
			return outlook{}, ctx.Err()
		}
	}
}

func readOutlook(ctx context.Context, source outlookSource) (outlook, error) {
	list, err := source.ListVolumes(ctx, &skeinv1.ListVolumesRequest{})
	if err != nil {
		return outlook{}, err
	}
	prediction, err := source.PredictFailover(ctx, &skeinv1.PredictFailoverRequest{})
	if err != nil {
		return outlook{}, err
	}

	o := outlook{losses: prediction.GetNodes()}
	for _, v := range list.GetVolumes() {
		if v.GetMine() && v.GetPhase() == "Bound" && v.GetKeptUntil() == 0 {
			o.volumes = append(o.volumes, v)
		}
	}
	return o, nil
}

// pending describes what the cluster may still complete by itself, or returns "". copying is true if
// a mirror is receiving data.
func (o outlook) pending() (text string, copying bool) {
	if len(o.losses) < mirrorstate.MinNodes {
		return "", false
	}

	for _, v := range o.volumes {
		for _, c := range v.GetMirror().GetCopies() {
			if c.GetState() == "resyncing" {
				return fmt.Sprintf("copying %s to its mirror on %s (%d%%)", claimName(v), c.GetNode(), c.GetResyncPercent()), true
			}
		}
	}
	if i := slices.IndexFunc(o.volumes, lacksMirror); i >= 0 {
		return "waiting for the mirror of " + claimName(o.volumes[i]), false
	}

	lacksImage := func(pod *skeinv1.PodFailover) bool { return pod.GetCause() == "image" }
	for _, loss := range o.losses {
		if !loss.GetQuorum().GetKept() {
			return "waiting for three voters", false
		}
		for _, w := range loss.GetWorkloads() {
			if slices.ContainsFunc(w.GetPods(), lacksImage) {
				return "waiting for the other nodes to receive images", false
			}
		}
	}
	return "", false
}

func lacksMirror(v *skeinv1.VolumeInfo) bool { return v.GetMirror().GetProblem() != "" }

func claimName(v *skeinv1.VolumeInfo) string { return v.GetNamespace() + "/" + v.GetClaim() }
