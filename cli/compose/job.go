package compose

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// job adds the Job of a service that runs once per version. The version is part of the Job's name.
// It is computed from the file and the image rather than from the Pod template, so that a change to
// the converter does not run a migration again.
func (c *converter) job(group []types.ServiceConfig, app string, template object) {
	s := group[0]
	below(template, "spec")["restartPolicy"] = "Never"
	labels := c.labels(app)
	labels[Component] = Once
	fields := c.put(c.sources.at("services", s.Name), "batch/v1", "Job", app, labels,
		object{"spec": object{"backoffLimit": c.jobRetries(s), "template": template}})
	c.starts(s)

	data := append(c.out.mountedData(Object{Fields: fields}), c.claimedData(group)...)
	slices.Sort(data)
	version := []any{data}
	for _, member := range group {
		digest := ""
		if image := c.image(member); image != nil {
			digest = image.Digest
		}
		var mounts []string
		for _, v := range c.written.Services[member.Name].Volumes {
			mounts = append(mounts, v.Source+":"+v.Target)
		}
		version = append(version, member.Image, digest, member.Entrypoint, member.Command, member.Environment, member.User, member.WorkingDir, mounts)
	}
	below(fields, "metadata")["name"] = app + "-" + hash(version...)
}

// IsJob reports whether the object is a Job.
func (o Object) IsJob() bool { return o.Fields["kind"] == "Job" }

// Digests returns the digests that a workload is pinned to, by image reference.
func (o Object) Digests() map[string]string {
	var digests map[string]string
	text, _ := below(o.Fields, "spec", "template", "metadata", "annotations")[imageDigestsAnnotation].(string)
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
	containers, _ := below(o.Fields, "spec", "template", "spec")["containers"].([]any)
	for _, container := range containers {
		c := below(container)
		env := map[string]string{}
		list, _ := c["env"].([]any)
		for _, variable := range list {
			name, _ := below(variable)["name"].(string)
			env[name], _ = below(variable)["value"].(string) // the API omits an empty value
		}
		parts = append(parts, c["image"], c["command"], c["args"], c["workingDir"], env)
	}
	return hash(parts...)
}

// Keeping returns the object with the name and the spec of an existing Job, whose template is
// immutable. Applying it leaves that Job unchanged.
func (o Object) Keeping(existing Object) Object {
	// The cluster adds these labels, and the selector, when it creates a Job.
	generated := []string{"job-name", "controller-uid", "batch.kubernetes.io/job-name", "batch.kubernetes.io/controller-uid"}
	template := maps.Clone(below(existing.Fields, "spec", "template"))
	meta, labels := maps.Clone(below(template, "metadata")), maps.Clone(below(template, "metadata", "labels"))
	maps.DeleteFunc(labels, func(key string, _ any) bool { return slices.Contains(generated, key) })
	meta["labels"], template["metadata"] = labels, meta

	metadata := maps.Clone(below(o.Fields, "metadata"))
	metadata["name"] = existing.Named()
	if below(existing.Fields, "metadata", "annotations")[DependsOnAnnotation] == nil {
		annotations := maps.Clone(below(metadata, "annotations"))
		delete(annotations, DependsOnAnnotation)
		delete(metadata, "annotations")
		put(metadata, "annotations", annotations)
	}
	o.Fields = maps.Clone(o.Fields)
	o.Fields["metadata"] = metadata
	o.Fields["spec"] = object{"backoffLimit": below(existing.Fields, "spec")["backoffLimit"], "template": template}
	return o
}

// Retry returns the Job under the second name of its version. Attempts alternate between the two
// names, because the template of a failed Job is immutable and may be outdated.
func (o Object) Retry() Object {
	metadata := maps.Clone(below(o.Fields, "metadata"))
	metadata["name"] = o.App() + "-" + hash(o.Named())
	o.Fields = maps.Clone(o.Fields)
	o.Fields["metadata"] = metadata
	return o
}
