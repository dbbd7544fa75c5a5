package monitor

import (
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// errorTime is how long a page must fail to become a symptom.
const errorTime = 20 * time.Second

// A pageLog has the services with a page that failed its last request.
type pageLog map[string]*pageFailure

type pageFailure struct {
	release.Symptom
	confirmed bool
}

func newPageLog(r *release.Release) pageLog {
	log := pageLog{}
	for _, s := range r.Symptoms {
		if s.Kind == release.SymptomPage {
			log[s.Service] = &pageFailure{Symptom: s, confirmed: true}
		}
	}
	return log
}

// observe takes the present failures, by service. A symptom keeps its message, so it is stored once.
func (log pageLog) observe(failures map[string]string, now time.Time) {
	maps.DeleteFunc(log, func(service string, _ *pageFailure) bool { return failures[service] == "" })
	for service, reason := range failures {
		if log[service] == nil {
			log[service] = &pageFailure{Symptom: release.Symptom{Kind: release.SymptomPage, Service: service, Since: now}}
		}
		if f := log[service]; !f.confirmed {
			f.Message = reason
			f.confirmed = now.Sub(f.Since) >= errorTime
		}
	}
}

func (log pageLog) hasSuspicion() bool { return len(log.symptoms()) < len(log) }

func (log pageLog) symptoms() (symptoms []release.Symptom) {
	for _, service := range slices.Sorted(maps.Keys(log)) {
		if log[service].confirmed {
			symptoms = append(symptoms, log[service].Symptom)
		}
	}
	return symptoms
}
