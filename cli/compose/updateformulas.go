package compose

import (
	"encoding/json"
	"maps"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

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

	for _, w := range c.workloads() {
		for _, d := range c.out.dependencies[w.service] {
			if !d.Restart || w.runsToCompletion() {
				continue
			}
			other := c.workloadOf(d.On)
			c.formulas.RestartWith[w.app()] = append(c.formulas.RestartWith[w.app()], other.app())
			c.formulas.Templates[other.app()] = autoupdate.NewFormula(c.templateVersion(other, withPlaceholders(*other.template))...)
		}
	}
}

// withPlaceholders returns a copy of a template whose digests are placeholders.
func withPlaceholders(template corev1.PodTemplateSpec) *corev1.PodTemplateSpec {
	digests := PinnedDigests(template.Annotations)
	for reference := range digests {
		digests[reference] = autoupdate.Placeholder(reference)
	}
	text, _ := json.Marshal(digests) // strings always encode

	template.Annotations = maps.Clone(template.Annotations)
	annotate(&template, imageDigestsAnnotation, string(text))
	return &template
}

// addFormulas adds the Secret with the recorded formulas, if there are any.
func (c *converter) addFormulas() {
	for _, w := range c.workloads() {
		if job, ok := c.formulas.Jobs[w.app()]; ok && w.kind() == "Job" {
			job.Claims = c.reachedClaims(w)
			c.formulas.Jobs[w.app()] = job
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
	secret := &corev1.Secret{ObjectMeta: c.updateRecordMeta(autoupdate.FormulasKey), Data: map[string][]byte{autoupdate.FormulasKey: text}}
	c.put(c.out.Updates[0].At, "v1", secretKind.kind, secret)
}
