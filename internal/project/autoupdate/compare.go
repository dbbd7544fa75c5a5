package autoupdate

import (
	"maps"
	"slices"
	"strings"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Field is a part of an image's configuration that the converter reads. Users see these values, and
// policies store them.
type Field string

// The fields.
const (
	Volumes      Field = "VOLUME"
	Command      Field = "CMD"
	Ports        Field = "EXPOSE"
	HealthTest   Field = "HEALTHCHECK command"
	HealthTiming Field = "HEALTHCHECK options"
)

// Differences names the fields and variables whose change keeps a new image from being installed
// automatically. Either the project's objects would have to change too, or a database could start empty.
func (r *Rule) Differences(running, next *skeinv1.ImageConfig) (names []string) {
	same := map[Field]bool{
		Volumes:      slices.Equal(running.GetVolumes(), next.GetVolumes()),
		Command:      slices.Equal(running.GetCommand(), next.GetCommand()),
		Ports:        slices.Equal(running.GetExposedPorts(), next.GetExposedPorts()),
		HealthTest:   slices.Equal(running.GetHealthcheck().GetTest(), next.GetHealthcheck().GetTest()),
		HealthTiming: timingOf(running.GetHealthcheck()) == timingOf(next.GetHealthcheck()),
	}
	for field, equal := range same {
		if !equal && !slices.Contains(r.Overridden, field) {
			names = append(names, string(field))
		}
	}

	variables := map[string]string{}
	maps.Copy(variables, running.GetDataVariables())
	maps.Copy(variables, next.GetDataVariables())
	for name := range variables {
		if running.GetDataVariables()[name] != next.GetDataVariables()[name] {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}

func timingOf(h *skeinv1.ImageHealthcheck) [5]int64 {
	return [5]int64{h.GetIntervalNs(), h.GetTimeoutNs(), h.GetStartPeriodNs(), h.GetStartIntervalNs(), h.GetRetries()}
}

// DataVariables returns ImageConfig.DataVariables for an image's list of NAME=VALUE.
func DataVariables(env []string) map[string]string {
	variables := map[string]string{}
	for _, entry := range env {
		name, value, _ := strings.Cut(entry, "=")
		if name == "PGDATA" || strings.HasSuffix(name, "_MAJOR") {
			variables[name] = value
		}
	}
	return variables
}
