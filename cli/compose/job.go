package compose

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// job adds the Job for a service that runs to completion, such as a migration. The Job's name ends
// with its version: a hash of the service's image, command, environment, user, working directory
// and mounts. The service runs again only if that version changes. The version is not computed from
// the Pod template, so that a change to the converter does not rerun a migration.
func (c *converter) job(p *pod, template corev1.PodTemplateSpec) {
	s := p.group[0]
	job := &batchv1.Job{ObjectMeta: c.meta(p.app, c.labels(p.app)), Spec: jobSpec(template, c.jobRetries(s))}
	job.Labels[Component] = Once
	workload := c.put(p.at(s), "batch/v1", "Job", job)
	workload.markWorkload(p, &job.Spec.Template)

	data := append(c.mountedData(workload), c.claimedData(p.group)...)
	slices.Sort(data)
	digestOf := func(member types.ServiceConfig) string { return cmp.Or(c.image(member), &Image{}).Digest }
	job.Name = p.app + "-" + hash(c.jobVersion(p.group, data, digestOf)...)
	c.recordJobFormula(p.app, p.group, data)
}

func jobSpec(template corev1.PodTemplateSpec, retries int) batchv1.JobSpec {
	template.Spec.RestartPolicy = corev1.RestartPolicyNever
	return batchv1.JobSpec{BackoffLimit: new(toInt32(retries)), Template: template}
}

// jobVersion returns the values whose hash is the version of a Job. data has the files that it mounts.
func (c *converter) jobVersion(group []types.ServiceConfig, data []string, digestOf func(types.ServiceConfig) string) []any {
	version := []any{data}
	for _, member := range group {
		var mounts []string
		for _, v := range c.unresolved.Services[member.Name].Volumes {
			mounts = append(mounts, v.Source+":"+v.Target)
		}
		version = append(version, member.Image, digestOf(member), member.Entrypoint, member.Command, member.Environment, member.User, member.WorkingDir, mounts)
	}
	return c.keyed(group[0].Name, version...)
}

// IsJob reports whether the object is a Job.
func (o Object) IsJob() bool { return o.Fields["kind"] == "Job" }

// Digests returns the digests that a workload is pinned to, by image reference.
func (o Object) Digests() map[string]string {
	var digests map[string]string
	text, _ := nestedObject(o.Template(), "metadata", "annotations")[imageDigestsAnnotation].(string)
	if json.Unmarshal([]byte(text), &digests) != nil {
		return nil
	}
	return digests
}

// SameProgram reports whether two workloads run the same image references with the same commands,
// variables and working directories.
func (o Object) SameProgram(other Object) bool { return o.program() == other.program() }

func (o Object) program() string {
	var parts []any
	containers := o.podSpec().Containers
	for i := range containers {
		c := &containers[i]
		env := map[string]string{}
		for _, variable := range c.Env {
			env[variable.Name] = variable.Value + secretOf(variable)
		}
		parts = append(parts, c.Image, c.Command, c.Args, c.WorkingDir, env)
	}
	return hash(parts...)
}

// WithSpecOf returns a copy of the Job o with the name and spec of the Job existing. A Job's
// template is immutable, and applying the copy leaves the existing Job unchanged.
func (o Object) WithSpecOf(existing Object) Object {
	// The cluster adds these labels, and the selector, when it creates a Job.
	generated := []string{"job-name", "controller-uid", "batch.kubernetes.io/job-name", "batch.kubernetes.io/controller-uid"}
	template := maps.Clone(nestedObject(existing.Fields, "spec", "template"))
	meta, labels := maps.Clone(nestedObject(template, "metadata")), maps.Clone(nestedObject(template, "metadata", "labels"))
	maps.DeleteFunc(labels, func(key string, _ any) bool { return slices.Contains(generated, key) })
	meta["labels"] = labels
	template["metadata"] = meta

	metadata := maps.Clone(nestedObject(o.Fields, "metadata"))
	metadata["name"] = existing.Name()
	if nestedObject(existing.Fields, "metadata", "annotations")[DependsOnAnnotation] == nil {
		annotations := maps.Clone(nestedObject(metadata, "annotations"))
		delete(annotations, DependsOnAnnotation)
		delete(metadata, "annotations")
		if len(annotations) > 0 {
			metadata["annotations"] = annotations
		}
	}
	o.Fields = maps.Clone(o.Fields)
	o.Fields["metadata"] = metadata
	o.Fields["spec"] = object{"backoffLimit": nestedObject(existing.Fields, "spec")["backoffLimit"], "template": template}
	return o
}

// Retry returns a copy of the Job with a second name, which is derived from the first. A failed Job
// cannot be reused, because its template is immutable and may be outdated, so successive attempts
// alternate between the two names.
func (o Object) Retry() Object {
	metadata := maps.Clone(nestedObject(o.Fields, "metadata"))
	metadata["name"] = autoupdate.RetryName(o.App(), o.Name())
	o.Fields = maps.Clone(o.Fields)
	o.Fields["metadata"] = metadata
	return o
}

// WithPodAnnotation returns a copy of the Job whose Pod template has an annotation.
func (o Object) WithPodAnnotation(key, value string) Object {
	o.Fields = maps.Clone(o.Fields)
	parent := o.Fields
	for _, name := range []string{"spec", "template", "metadata", "annotations"} {
		child := object{}
		maps.Copy(child, nestedObject(parent, name))
		parent[name] = child
		parent = child
	}
	parent[key] = value
	return o
}

// ClaimPaths returns the paths that a workload mounts from each claim. The whole volume is ".".
func (o Object) ClaimPaths() map[string][]string {
	spec := o.podSpec()
	claims := claimsByVolume(spec)

	paths := map[string][]string{}
	for _, mount := range mountsOf(spec) {
		if claim := claims[mount.Name]; claim != "" {
			paths[claim] = append(paths[claim], cmp.Or(mount.SubPath, "."))
		}
	}
	return paths
}
