package backup

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// apply executes plan and returns the result of its last phase. staged may be nil.
func (r *clusterRestore) apply(ctx context.Context, plan *skeinv1.RestoreClusterResponse, staged *staging) (*skeinv1.RestoreClusterResponse, error) {
	if err := r.importImages(ctx, r.requiredImages(plan)); err != nil {
		return nil, err
	}
	if staged != nil {
		if err := staged.check(); err != nil {
			return nil, err
		}
	}
	if err := r.hosts.hold(); err != nil {
		return nil, err
	}
	stopping := slices.Concat(plan.GetStoppedPods(), podNames(r.start.GetHosts().GetStop()))
	slices.Sort(stopping)
	if n := len(slices.Compact(stopping)); n > 0 {
		fmt.Fprintf(r.out, "stopping %s until all data is replaced\n", pluralize(n, "Pod"))
	}
	prepared, err := r.phase(ctx, skeinv1.RestorePhase_RESTORE_PHASE_PREPARE)
	if err != nil {
		return nil, err
	}
	printStopped(r.out, slices.DeleteFunc(prepared.GetStoppedPods(), r.projects.hasPod), "")
	r.Warn(slices.DeleteFunc(prepared.GetWarnings(), func(text string) bool { return slices.Contains(plan.GetWarnings(), text) }))
	r.printObjects(prepared)

	if err := r.hosts.switchPaths(); err != nil {
		return nil, err
	}
	if staged != nil {
		err = staged.bind()
	} else {
		err = r.restoreInTurn(ctx, plan.GetGroups())
	}
	if err != nil {
		return nil, err
	}
	return r.startWorkloads(ctx, plan)
}

// startWorkloads runs the steps of the last phase, and returns their combined result. A dependency
// that fails does not hold back the later steps, so that the restore always completes.
func (r *clusterRestore) startWorkloads(ctx context.Context, plan *skeinv1.RestoreClusterResponse) (*skeinv1.RestoreClusterResponse, error) {
	dependencies := *r.wait
	dependencies.Disabled = false
	if len(r.start.GetHosts().GetStop()) == 0 {
		r.hosts.close() // so that the new Pods need no second attempt
	}

	var applied []*skeinv1.Applied
	for r.start.Step = 1; ; r.start.Step++ {
		out, err := r.phase(ctx, skeinv1.RestorePhase_RESTORE_PHASE_WORKLOADS)
		if err != nil {
			return nil, err
		}
		r.hosts.close() // only now do the waiting Pods have the backup's templates
		r.printObjects(out)
		applied = append(applied, out.GetApplied()...)
		if r.start.GetStep() >= out.GetSteps() {
			out.Applied = applied
			return out, nil
		}
		if _, err := r.waitByNamespace(ctx, dependencies, schedulable(plan, out.GetDependencies())); err != nil && ctx.Err() == nil {
			r.Warn([]string{"starting the remaining services although a dependency is not ready: " + err.Error()})
		}
	}
}

func (r *clusterRestore) phase(ctx context.Context, phase skeinv1.RestorePhase) (*skeinv1.RestoreClusterResponse, error) {
	stream, err := r.cluster.RestoreCluster(ctx)
	if err != nil {
		return nil, err
	}
	r.start.Phase = phase
	if stream.Send(&skeinv1.RestoreClusterRequest{Start: r.start}) == nil {
		if err := streamChunks(bytes.NewReader(r.objects), func(b []byte) error { return stream.Send(&skeinv1.RestoreClusterRequest{Chunk: b}) }); err != nil {
			return nil, err
		}
	}
	return stream.CloseAndReceive()
}

// schedulable omits the workloads that cannot become ready.
func schedulable(plan *skeinv1.RestoreClusterResponse, workloads []*skeinv1.Applied) []*skeinv1.Applied {
	blocked := map[string]bool{}
	for _, ref := range blockedWorkloads(plan) {
		blocked[resource.DisplayName(ref)] = true
	}
	return slices.DeleteFunc(workloads, func(a *skeinv1.Applied) bool { return blocked[resource.DisplayName(a.GetObject())] })
}

// blockedWorkloads returns the workloads that lack a node or their data.
func blockedWorkloads(plan *skeinv1.RestoreClusterResponse) []*skeinv1.ObjectRef {
	blocked := slices.Clone(plan.GetWaiting())
	for _, u := range plan.GetUnschedulable() {
		blocked = append(blocked, u.GetObject())
	}
	return blocked
}
