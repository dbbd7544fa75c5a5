package compose

import (
	"encoding/base64"
	"encoding/json"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// maxFormulas keeps the formulas well within the size of a Secret.
const maxFormulas = 512 << 10

func newFormulas() autoupdate.Formulas {
	return autoupdate.Formulas{Jobs: map[string]autoupdate.Job{}, RestartWith: map[string][]string{}, Templates: map[string]autoupdate.Formula{}}
}

func (c *converter) needsFormulas() bool { return len(c.out.Updates) > 0 && c.images != nil }

// recordJobFormula records how the version of a Job depends on digests. data is as in jobVersion.
func (c *converter) recordJobFormula(app string, group []types.ServiceConfig, data []string) {
	if !c.needsFormulas() {
		return
	}

	placeholder := func(s types.ServiceConfig) string { return autoupdate.Placeholder(s.Image) }
	job := autoupdate.Job{Version: autoupdate.NewFormula(c.jobVersion(group, data, placeholder)...)}
	for _, member := range group {
		job.References = append(job.References, member.Image)
	}
	c.formulas.Jobs[app] = job
}

// recordRestartFormulas records how restartWithAnnotation depends on digests. No template may have that
// annotation yet.
func (c *converter) recordRestartFormulas() {
	if !c.needsFormulas() {
		return
	}

	for _, o := range c.out.Objects {
		for _, d := range c.out.dependencies[o.Service] {
			other := c.out.Workload(d.On)
			if !d.Restart || o.IsJob() || o.IsScheduled() || other == nil {
				continue
			}
			c.formulas.RestartWith[o.App()] = append(c.formulas.RestartWith[o.App()], other.App())
			c.formulas.Templates[other.App()] = autoupdate.NewFormula(c.templateVersion(*other, templateWithPlaceholders(*other))...)
		}
	}
}

func templateWithPlaceholders(workload Object) object {
	digests := workload.Digests()
	for reference := range digests {
		digests[reference] = autoupdate.Placeholder(reference)
	}
	text, _ := json.Marshal(digests) // strings always encode

	holder := Object{Fields: object{"spec": object{"template": workload.Template()}}}
	return nestedObject(holder.WithPodAnnotation(imageDigestsAnnotation, string(text)).Fields, "spec", "template")
}

// addFormulas adds the Secret with the recorded formulas, if there are any.
func (c *converter) addFormulas() {
	for _, o := range c.out.Objects {
		if job, ok := c.formulas.Jobs[o.App()]; ok && o.IsJob() {
			job.Claims = c.out.reachedClaims(o)
			c.formulas.Jobs[o.App()] = job
		}
	}
	if len(c.formulas.Jobs)+len(c.formulas.Templates) == 0 {
		return
	}

	text, _ := json.Marshal(c.formulas) // strings always encode
	if len(text) > maxFormulas && len(c.formulas.Templates) > 0 {
		c.warn(c.out.Updates[0].At, "the services that others depend on with restart: true mount too much data, so the first apply after their update restarts those others")
		text, _ = json.Marshal(autoupdate.Formulas{Jobs: c.formulas.Jobs})
	}
	c.putUpdateRecord(secretKind.kind, autoupdate.FormulasKey, base64.StdEncoding.EncodeToString(text))
}
