package provision

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// healthyOutlook has the workload shop/db on the first of three nodes, with a mirror on the second.
func healthyOutlook() outlook {
	copies := []*skeinv1.MirrorCopyInfo{{Node: "a", State: "primary"}, {Node: "b", State: "in sync"}}
	o := outlook{volumes: []*skeinv1.VolumeInfo{
		{Namespace: "shop", Claim: "data", Mine: true, Phase: "Bound", Mirror: &skeinv1.VolumeMirrorInfo{Copies: copies}},
	}}
	for _, node := range []string{"a", "b", "c"} {
		o.losses = append(o.losses, &skeinv1.NodeFailover{Node: node, Quorum: &skeinv1.QuorumFailover{Kept: true}})
	}
	o.losses[0].Workloads = []*skeinv1.WorkloadFailover{{Object: &skeinv1.ObjectRef{Namespace: "shop", Name: "db"}, Outcome: "interrupted"}}
	o.losses[0].Volumes = []*skeinv1.VolumeFailover{{Claim: &skeinv1.ObjectRef{Namespace: "shop", Name: "data"}, Loss: "none"}}
	return o
}

func TestOutlookSaysWhatSurvives(t *testing.T) {
	directory := func(o outlook) {
		o.volumes[0].Mirror = nil
		o.losses[0].Workloads[0].Problem = true
		o.losses[0].Volumes[0].Loss = "since-replica"
	}

	for name, tt := range map[string]struct {
		plan   plan
		change func(outlook)
		want   []string // a leading ! negates
	}{
		"grown": {plan{nodes: 3, reachesThree: true}, func(outlook) {}, []string{
			"Everything would survive", "survives shop/db", "data safe shop/data", "rebalance --with-volumes", "!--all",
		}},
		"directory": {plan{nodes: 3}, directory, []string{
			"Not everything", "stays down shop/db, if a fails", "data at risk shop/data", "skein volume mirror --all -A", "!survives",
		}},
		"mirrors declined": {plan{nodes: 3, mirrors: mirrorPlan{declined: true}}, directory, []string{"stays down", "!--all"}},
		"down with another node": {plan{nodes: 3}, func(o outlook) {
			o.losses[1].Workloads = []*skeinv1.WorkloadFailover{{Object: o.losses[0].GetWorkloads()[0].GetObject(), Problem: true}}
		}, []string{"shop/db, if b fails", "!survives", "!rebalance"}},
		"lost node":  {plan{nodes: 4}, func(outlook) {}, []string{"Not everything", "1 of 4 servers"}},
		"no quorum":  {plan{nodes: 3}, func(o outlook) { o.losses[2].Quorum.Kept = false }, []string{"Not everything", "no quorum"}},
		"incomplete": {plan{nodes: 3}, func(o outlook) { o.volumes[0].Mirror.Problem = "no room" }, []string{"not complete: shop/data"}},
		"two nodes": {plan{nodes: 2}, func(o outlook) {
			o.volumes[0].Mirror.Copies = []*skeinv1.MirrorCopyInfo{{Node: "a"}}
		}, []string{"keep one copy", "shop/data", "witness", "!survive"}},
	} {
		o := healthyOutlook()
		tt.change(o)

		got := strings.Join(strings.Fields(o.describe(&tt.plan)), " ")
		for _, want := range tt.want {
			if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
	}
}

// An outlookFunc is an outlookSource.
type outlookFunc func() outlook

func (f outlookFunc) ListVolumes(context.Context, *skeinv1.ListVolumesRequest) (*skeinv1.ListVolumesResponse, error) {
	return &skeinv1.ListVolumesResponse{Volumes: f().volumes}, nil
}

func (f outlookFunc) PredictFailover(context.Context, *skeinv1.PredictFailoverRequest) (*skeinv1.PredictFailoverResponse, error) {
	return &skeinv1.PredictFailoverResponse{Nodes: f().losses}, nil
}

func TestOutlookWaitsOnlyWhileItCanImprove(t *testing.T) {
	resync := func(o outlook) { o.volumes[0].Mirror.Copies[1].State = "resyncing" }
	noImage := func(o outlook) { o.losses[0].Workloads[0].Pods = []*skeinv1.PodFailover{{Cause: "image"}} }

	for name, tt := range map[string]struct {
		change      func(outlook)
		lasts, want time.Duration
	}{
		"resync":      {resync, 4 * time.Minute, 4 * time.Minute},
		"long resync": {resync, time.Hour, copyTimeout},
		"no room":     {func(o outlook) { o.volumes[0].Mirror.Problem = "no room" }, time.Hour, settleTimeout},
		"one voter":   {func(o outlook) { o.losses[0].Quorum.Kept = false }, 6 * time.Second, 6 * time.Second},
		"image":       {noImage, 8 * time.Second, 8 * time.Second},
		"pinned Pod":  {func(o outlook) { o.losses[0].Workloads[0].Problem = true }, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			source := outlookFunc(func() outlook {
				o := healthyOutlook()
				if time.Since(start) < tt.lasts {
					tt.change(o)
				}
				return o
			})

			o, err := awaitOutlook(t.Context(), source, settleTimeout, func(string) {})
			if took := time.Since(start); err != nil || took != tt.want || len(o.volumes) != 1 {
				t.Errorf("%s: got %d volumes and the error %v after %v, want one after %v", name, len(o.volumes), err, took, tt.want)
			}
		})
	}
}
