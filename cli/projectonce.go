package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// listAs returns the objects of a kind that match a selector, decoded from JSON.
func listAs[T any](ctx context.Context, t *cluster, kind, selector string) ([]T, error) {
	answer, err := t.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: t.namespace, LabelSelector: selector, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	documents, err := objectsOf(answer.GetDocument())
	if err != nil {
		return nil, err
	}
	list := make([]T, len(documents))
	for i, document := range documents {
		if err := json.Unmarshal(document, &list[i]); err != nil {
			return nil, fmt.Errorf("decode %s: %w", kind, err)
		}
	}
	return list, nil
}

// projectJobs returns the Jobs of the project's services that run once.
func (t *cluster) projectJobs(ctx context.Context) ([]compose.Object, error) {
	list, err := listAs[map[string]any](ctx, t, "jobs", compose.Component+"="+compose.Once+","+compose.PartOf+"="+t.namespace)
	jobs := make([]compose.Object, 0, len(list))
	for _, fields := range list {
		jobs = append(jobs, compose.Object{Fields: fields})
	}
	return jobs, err
}

// jobHas reports whether a Job has the condition Complete or Failed.
func jobHas(job compose.Object, condition string) bool {
	conditions, _ := field(job.Fields, "status", "conditions").([]any)
	return slices.ContainsFunc(conditions, func(c any) bool { return field(c, "type") == condition && field(c, "status") == "True" })
}

// keepDone replaces each Job of the manifest with the existing Job of the same version of its
// service, so that a migration does not run again when only its Pod template has changed.
func (s *session) keepDone(c *cli.Context, cluster *cluster, m *manifest) (*manifest, error) {
	if !slices.ContainsFunc(m.project.Objects, compose.Object.IsJob) {
		return m, nil
	}
	jobs, err := cluster.projectJobs(c.Context)
	if err != nil {
		return nil, err
	}
	for i, want := range m.project.Objects {
		for _, job := range jobs {
			if !want.IsJob() || job.App() != want.App() {
				continue
			}
			same := job.Named() == want.Named() || job.Named() == want.Retry().Named()
			if jobHas(job, "Failed") {
				if job.Named() == want.Named() {
					m.project.Objects[i] = want.Retry()
				}
				continue
			}
			if !same {
				if same, err = s.sameVersion(c, cluster, m, want, job); err != nil {
					return nil, err
				}
			}
			if same {
				m.project.Objects[i] = want.Keeping(job)
				break
			}
		}
	}
	documents, err := m.project.Documents()
	if err != nil {
		return nil, err
	}
	return joined(m.project, documents), nil
}

// sameVersion compares Jobs whose names cannot be compared, because one of them was converted by an
// older build or without inspecting its image.
func (s *session) sameVersion(c *cli.Context, cluster *cluster, m *manifest, want, job compose.Object) (bool, error) {
	if len(job.Digests()) > 0 && len(want.Digests()) > 0 || !want.SameProgram(job) {
		return false, nil
	}
	pods, err := listAs[servicePod](c.Context, cluster, "pods", compose.PartOf+"="+cluster.namespace)
	if err != nil {
		return false, err
	}
	for image, digest := range want.Digests() {
		// The Job's Pod is deleted with its node. The services that waited for it ran the same image.
		var own, others string
		for _, pod := range pods {
			for _, status := range pod.Status.ContainerStatuses {
				if status.Image == image && pod.Metadata.Labels["batch.kubernetes.io/job-name"] == job.Named() {
					own = cmp.Or(status.ImageID, own)
				} else if status.Image == image {
					others = cmp.Or(status.ImageID, others)
				}
			}
		}
		if ran := cmp.Or(own, others); ran != digest && (ran != "" || c.Bool("pull")) {
			return false, nil
		}
	}
	return cluster.sameFiles(c.Context, m, want)
}

// sameFiles reports whether the files that a workload mounts are unchanged in the cluster.
func (t *cluster) sameFiles(ctx context.Context, m *manifest, workload compose.Object) (bool, error) {
	mounts := workload.Mounts()
	files := slices.DeleteFunc(slices.Clone(m.documents), func(d compose.Document) bool { return !isFiles(d) || !slices.Contains(mounts, d.Object) })
	if len(files) == 0 {
		return true, nil
	}
	part := joined(m.project, files)
	answer, err := t.Apply(ctx, part.request(&skeinv1.ApplyRequest{Namespace: t.namespace, DryRun: true, Force: true}))
	if err != nil {
		return false, part.locate(err)
	}
	// "created" means that an older build kept the files in another object.
	return !slices.ContainsFunc(answer.GetApplied(), func(a *skeinv1.Applied) bool { return a.GetAction() == "configured" }), nil
}

// withCurrentJobs renames the Jobs of a project that was converted without its images to those that
// exist, for commands such as "get -f" and "delete -f". A Job's name depends on its image's digest.
func (s *session) withCurrentJobs(c *cli.Context, m *manifest) (*manifest, error) {
	if !slices.ContainsFunc(m.project.Objects, compose.Object.IsJob) {
		return m, nil
	}
	cluster, err := s.connect(c)
	if err != nil {
		return nil, err
	}
	cluster.namespace = m.project.Project
	jobs, err := cluster.projectJobs(c.Context)
	if err != nil {
		return nil, err
	}
	for i, want := range m.project.Objects {
		if at := slices.IndexFunc(jobs, func(job compose.Object) bool { return job.App() == want.App() }); want.IsJob() && at >= 0 {
			m.project.Objects[i] = want.Keeping(jobs[at])
		}
	}
	documents, err := m.project.Documents()
	if err != nil {
		return nil, err
	}
	return joined(m.project, documents), nil
}
