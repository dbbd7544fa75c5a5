package plan

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
)

// AddLiveServices completes a run that was compiled from only a part of the project. It adds steps without
// work for the live services that its own services wait for.
func AddLiveServices(run *release.Run, in Input) {
	var added []release.Step
	for _, workload := range in.Live.Workloads() {
		name := ServiceOf(workload)
		isAdded := slices.ContainsFunc(added, func(s release.Step) bool { return s.Service == name })
		if isAdded || run.Step(name) != nil {
			continue
		}

		if addNeedsOf(run, in, name) {
			added = append(added, release.Step{Service: name, Workload: RefOf(workload), Program: ProgramOf(workload), State: release.StepUpdated})
		}
	}
	run.Steps = slices.Insert(run.Steps, 1, added...)
}

// addNeedsOf makes the steps of a run wait for a service, and reports whether any does.
func addNeedsOf(run *release.Run, in Input, service string) (needed bool) {
	if in.Unordered {
		return false
	}

	for i := range run.Steps {
		step := &run.Steps[i]
		for _, e := range in.Dependencies[step.Service] {
			if e.On == service {
				step.Needs = append(step.Needs, e)
				needed = true
			}
		}
	}
	return needed
}
