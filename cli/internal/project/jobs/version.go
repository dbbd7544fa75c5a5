// Package jobs decides which of a Compose project's one-shot services run again, and follows their
// Jobs.
package jobs

import (
	"cmp"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// hasCondition reports whether a Job has the given condition, such as Complete or Failed.
func hasCondition(job compose.Object, condition string) bool {
	conditions, _ := output.Field(job.Fields, "status", "conditions").([]any)
	return slices.ContainsFunc(conditions, func(c any) bool { return output.Field(c, "type") == condition && output.Field(c, "status") == "True" })
}

// KeepExisting replaces each Job in the manifest with the existing Job that ran the same
// version of its service. This keeps a migration from running again when only its Pod template has
// changed.
func KeepExisting(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest) (*manifest.Manifest, error) {
	if !slices.ContainsFunc(m.Project.Objects, compose.Object.IsJob) {
		return m, nil
	}
	jobs, err := localfiles.ProjectJobs(ctx, cluster)
	if err != nil {
		return nil, err
	}
	files := localfiles.NewJobFiles(cluster, m.Project.LocalCopies)

	for i, want := range m.Project.Objects {
		if !want.IsJob() {
			continue
		}

		isRenamed := func(job compose.Object) (bool, error) { return sameVersion(ctx, opt, cluster, m, want, job) }
		m.Project.Objects[i], err = chooseJob(ctx, want, jobs, files, isRenamed)
		if err != nil {
			return nil, err
		}
	}

	return manifest.FromProject(m.Project)
}

// chooseJob returns the existing Job that has the version of want and has not failed, or else a new
// Job. isRenamed reports whether a Job has that version although its name is unrelated.
//
// The name of a Job does not cover all local files in claims, because earlier releases of the CLI
// would not recognize it. After an edit, as after a failure, the Job takes the next free name.
func chooseJob(ctx context.Context, want compose.Object, jobs []compose.Object, files *localfiles.JobFiles, isRenamed func(compose.Object) (bool, error)) (compose.Object, error) {
	names := autoupdate.AttemptNames(want.App(), want.Name())
	taken := map[string]bool{}
	for _, job := range jobs {
		taken[job.Name()] = true
		if job.App() != want.App() || hasCondition(job, "Failed") {
			continue
		}

		var err error
		same := slices.Contains(names, job.Name())
		if !same && want.SameData(job) {
			same, err = isRenamed(job)
		}
		if same {
			same, err = files.IsCurrent(ctx, job)
		}
		if err != nil {
			return want, err
		}
		if same {
			return want.WithSpecOf(job), nil
		}
	}

	for taken[want.Name()] {
		want = want.Retry()
	}
	return files.Annotate(ctx, want)
}

// sameVersion reports whether two Jobs with different names run the same version of a service. The
// names can differ if one of the Jobs was converted by an older build or without inspecting its
// image.
func sameVersion(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, want, job compose.Object) (bool, error) {
	if len(job.Digests()) > 0 && len(want.Digests()) > 0 || !want.SameProgram(job) {
		return false, nil
	}
	pods, err := live.List[corev1.Pod](ctx, cluster, "pods", compose.PartOf+"="+cluster.Namespace)
	if err != nil {
		return false, err
	}
	for image, digest := range want.Digests() {
		// The Job's Pod may have been deleted with its node. In that case, take the digest from the
		// services that waited for the Job, because they ran the same image.
		var own, others string
		for _, pod := range pods {
			for _, status := range pod.Status.ContainerStatuses {
				if status.Image == image && pod.Labels["batch.kubernetes.io/job-name"] == job.Name() {
					own = cmp.Or(status.ImageID, own)
				} else if status.Image == image {
					others = cmp.Or(status.ImageID, others)
				}
			}
		}
		if ran := cmp.Or(own, others); ran != digest && (ran != "" || opt.Pull) {
			return false, nil
		}
	}
	return sameFiles(ctx, cluster, m, want)
}

// sameFiles reports whether the files that a workload mounts are unchanged in the cluster.
func sameFiles(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest, workload compose.Object) (bool, error) {
	mounts := workload.Mounts()
	files := slices.DeleteFunc(slices.Clone(m.Documents), func(d compose.Document) bool { return !manifest.IsFiles(d) || !slices.Contains(mounts, d.Object) })
	if len(files) == 0 {
		return true, nil
	}
	part := manifest.FromDocuments(m.Project, files)
	resp, err := cluster.Apply(ctx, manifest.NewRequest(part, &skeinv1.ApplyRequest{Namespace: cluster.Namespace, DryRun: true, Force: true}))
	if err != nil {
		return false, part.Locate(err)
	}

	// Except for a new version, "created" means that an older build stored the files in another object.
	isChange := func(a *skeinv1.Applied) bool {
		isVersion := slices.ContainsFunc(m.Project.Objects, func(o compose.Object) bool {
			return o.IsFileVersion() && o.Name() == a.GetObject().GetName()
		})
		isNewVersion := isVersion && a.GetAction() == "created"
		return isNewVersion || a.GetAction() == "configured"
	}
	return !slices.ContainsFunc(resp.GetApplied(), isChange), nil
}

// WithCurrentNames gives the Jobs of a project the names that they have in the cluster. A Job's name
// depends on the digest of its image, and commands such as "get -f" and "delete -f" convert the
// project without inspecting its images.
func WithCurrentNames(ctx context.Context, opt *options.Options, m *manifest.Manifest) (*manifest.Manifest, error) {
	if !slices.ContainsFunc(m.Project.Objects, compose.Object.IsJob) {
		return m, nil
	}
	cluster, err := opt.Connect()
	if err != nil {
		return nil, err
	}
	cluster.Namespace = m.Project.Project
	jobs, err := localfiles.ProjectJobs(ctx, cluster)
	if err != nil {
		return nil, err
	}
	for i, want := range m.Project.Objects {
		if at := slices.IndexFunc(jobs, func(job compose.Object) bool { return job.App() == want.App() }); want.IsJob() && at >= 0 {
			m.Project.Objects[i] = want.WithSpecOf(jobs[at])
		}
	}
	return manifest.FromProject(m.Project)
}
