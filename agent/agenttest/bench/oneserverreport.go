package main

import (
	"fmt"
	"slices"
	"strings"
)

var systemLabels = map[string]string{
	systemDefault:     "skein",
	systemDirectories: "skein, directories",
	systemDocker:      "Docker Compose",
}

// A serverFigure is a figure that every system has.
type serverFigure struct {
	name, unit string
	goal       string // for skein with fewProjects
	addedGoal  string // for the difference between the default volumes and directories, with fewProjects
	values     func(*serverRun) []float64
}

var serverFigures = []serverFigure{
	{"idle CPU", "%", "", "1 % of a core", func(r *serverRun) []float64 { return r.cpu }},
	{"anonymous memory", "MB", "less than Docker's", "47 MB (45 MiB)", func(r *serverRun) []float64 { return r.anonymous }},
	{"PSS", "MB", "less than Docker's", "", func(r *serverRun) []float64 { return r.pss }},
	{"threads", "", "", "", func(r *serverRun) []float64 { return r.threads }},
	{"disk", "MB", "", "", func(r *serverRun) []float64 { return r.disk }},
	{"power-on until all run", "s", "0.5 × Docker", "", func(r *serverRun) []float64 { return r.boot }},
	{"apply, new project", "ms", "", "", func(r *serverRun) []float64 { return r.create }},
	{"apply, unchanged", "ms", "", "", func(r *serverRun) []float64 { return r.unchanged }},
	{"apply, changed service", "ms", "", "", func(r *serverRun) []float64 { return r.changed }},
	{"status", "ms", "", "", func(r *serverRun) []float64 { return r.overview }},
}

// reportServers prints each figure for each system, and the cost that the default volumes add.
func (b *bench) reportServers(projects int, runs []*serverRun) {
	for _, f := range serverFigures {
		values := map[string][]float64{}
		for _, r := range runs {
			values[r.system] = f.values(r)
		}

		for _, system := range []string{systemDefault, systemDirectories, systemDocker} {
			row := figure{name: f.name + ", " + systemLabels[system], unit: f.unit, values: values[system]}
			if system == systemDocker {
				b.reportServerRow(projects, row, nil)
				continue
			}
			row.goal = f.goal
			if projects != fewProjects {
				row.goal = fmt.Sprintf("%.2f × %d projects", float64(projects)/fewProjects, fewProjects)
			}
			b.reportServerRow(projects, row, values[systemDocker])
		}

		if f.addedGoal == "" {
			continue
		}
		added := figure{
			name:   fmt.Sprintf("%s, added by %d volumes", f.name, projects*volumesPerProject),
			unit:   f.unit,
			values: differences(values[systemDefault], values[systemDirectories]),
		}
		if projects == fewProjects {
			added.goal = f.addedGoal
		}
		b.reportServerRow(projects, added, nil)
	}
}

// reportServerRow prints a figure beside its ratios to Docker's samples and to the same figure with
// fewProjects, if those were measured.
func (b *bench) reportServerRow(projects int, f figure, docker []float64) {
	if len(f.values) == 0 {
		return
	}
	own := median(slices.Clone(f.values))

	var ratios []string
	if len(docker) > 0 {
		ratios = append(ratios, number(own/median(slices.Clone(docker)))+" × Docker")
	}
	key := b.bin + ": " + f.name
	if projects == fewProjects {
		b.serverMedians[key] = own
	} else if few := b.serverMedians[key]; few > 0 {
		ratios = append(ratios, fmt.Sprintf("%s × %d projects", number(own/few), fewProjects))
	}

	f.name = fmt.Sprintf("%d projects: %s", projects, f.name)
	f.baseline = strings.Join(ratios, "; ")
	b.report(f)
}

// differences subtracts the samples that were taken at the same time.
func differences(a, b []float64) []float64 {
	var out []float64
	for i := range min(len(a), len(b)) {
		out = append(out, a[i]-b[i])
	}
	return out
}
