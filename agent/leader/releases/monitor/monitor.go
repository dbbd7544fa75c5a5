// Package monitor watches a project after a release, and records its release.Symptoms. It changes
// nothing else.
//
// After a trial or an update, it watches the containers and the pages for release.WatchTime. After any
// other release, it requests the front pages until they respond. In both cases it follows
// a failure until that ends.
package monitor

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/checks"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

const (
	sampleInterval = 10 * time.Second
	pageInterval   = 30 * time.Second
	// applyWatchTime is how long after an ordinary release its front pages are requested.
	applyWatchTime = 5 * time.Minute
)

// A Monitor watches one project.
type Monitor struct {
	Term      *controller.Term
	Histories *history.Catalog
	Observer  *observe.Observer
	Inspector checks.Inspector
	Namespace string

	memory
}

// memory is what a Monitor forgets with each release.
type memory struct {
	head      int64
	crashes   *crashLog
	pages     pageLog
	requested time.Time // the pages
	silent    bool      // one of them did not respond, as during a slow start
}

// IsDue reports whether a project needs its Monitor.
func IsDue(h *release.History, now time.Time) bool {
	r := accepted.Serving(h)
	busy := h.Run.Active() || h.Undo != nil || h.Trial.Active()
	if !h.IsProject() || r == nil || busy {
		return false
	}
	return len(r.Symptoms) > 0 || isRecent(h, now)
}

// isRecent reports whether a new failure is attributed to the serving release.
func isRecent(h *release.History, now time.Time) bool {
	if r := accepted.Updated(h); r != nil {
		return now.Sub(r.Ended) < release.WatchTime
	}
	return now.Sub(accepted.Serving(h).Ended) < applyWatchTime
}

// Run returns once IsDue is false or ctx is canceled.
func (m *Monitor) Run(ctx context.Context) {
	for {
		obj, err := m.Observer.Get(object.ProjectHistoryKey(m.Namespace))
		h, exists := obj.(*release.History)
		if err != nil || !exists || !IsDue(h, m.Term.Now()) {
			return // the controller's next sync reports the error
		}
		if err := m.sample(ctx, h); err != nil && ctx.Err() == nil {
			m.Term.Log.Warn("cannot watch a release", "namespace", m.Namespace, "err", err)
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(sampleInterval):
		}
	}
}

func (m *Monitor) sample(ctx context.Context, h *release.History) error {
	now := m.Observer.Now()
	r := accepted.Serving(h)
	if m.head != h.Head().Number {
		m.memory = memory{head: h.Head().Number, crashes: newCrashLog(r, now), pages: newPageLog(r)}
	}

	m.Observer.Next()
	if accepted.Updated(h) != nil {
		pods, err := m.servicePods()
		if err != nil {
			return err
		}
		m.crashes.observe(pods, now)
	}
	if m.needsPages(h, now) {
		m.requestPages(ctx, h, now)
	}

	symptoms := slices.Concat(m.crashes.symptoms(now), m.pages.symptoms())
	if !isRecent(h, now) {
		symptoms = ongoing(r.Symptoms, symptoms)
	}
	if slices.Equal(symptoms, r.Symptoms) {
		return nil
	}
	return m.store(ctx, h, symptoms)
}

// ongoing returns the symptoms that are already known, and have not ended.
func ongoing(known, seen []release.Symptom) []release.Symptom {
	return slices.DeleteFunc(seen, func(s release.Symptom) bool {
		return s.Quiet || !slices.ContainsFunc(known, func(k release.Symptom) bool { return k.Kind == s.Kind && k.Service == s.Service })
	})
}

// servicePods returns the Pods of the long-running services.
func (m *Monitor) servicePods() (pods []*corev1.Pod, _ error) {
	for _, cached := range m.Observer.ProjectPods(m.Namespace) {
		if cached.Deleting || cached.Owner == "" || cached.OwnerKind == object.KindJob {
			continue
		}

		obj, err := m.Observer.Get(cached.Key)
		if err != nil {
			return nil, err
		}
		if pod, exists := obj.(*corev1.Pod); exists {
			pods = append(pods, pod)
		}
	}
	return pods, nil
}

func (m *Monitor) needsPages(h *release.History, now time.Time) bool {
	switch {
	case m.requested.IsZero(), m.pages.hasSuspicion():
		return true
	case accepted.Updated(h) == nil && len(m.pages) == 0 && !m.silent:
		return false
	}
	return now.Sub(m.requested).Abs() >= pageInterval
}

func (m *Monitor) requestPages(ctx context.Context, h *release.History, now time.Time) {
	baseline := cmp.Or(baselineOf(h), &release.Inspection{}) // an empty one selects the routed sites
	project := checks.Project{Inspector: m.Inspector, Namespace: m.Namespace}
	pages, err := project.Pages(ctx, baseline)
	if err != nil { // status reports the node
		m.Term.Log.Debug("cannot request the pages of a project", "namespace", m.Namespace, "err", err)
		return
	}

	failures := map[string]string{}
	for _, page := range pages {
		speaksHTTP := baseline.Page(page.Address) != nil || page.Status >= http.StatusInternalServerError
		if reason := judge.PageError(baseline, page); reason != "" && speaksHTTP {
			failures[page.Service] = plan.Clip(reason)
		}
	}
	m.requested = now
	m.silent = slices.ContainsFunc(pages, func(page release.Page) bool { return page.Status == 0 })
	m.pages.observe(failures, now)
}

// baselineOf returns the pages with which the serving release was compared, or nil.
func baselineOf(h *release.History) *release.Inspection {
	r := accepted.Updated(h)
	switch {
	case r == nil:
		return nil
	case h.Run != nil && h.Run.Review != nil:
		return h.Run.Review.Baseline
	case h.Trial != nil && h.Trial.Baseline.Detailed && max(h.Trial.Number, h.Trial.Previous) >= r.Number:
		return &h.Trial.Baseline
	}
	return nil
}

// store records symptoms, unless the History has changed during the sample.
func (m *Monitor) store(ctx context.Context, sampled *release.History, symptoms []release.Symptom) error {
	return m.Histories.Update(ctx, object.KeyOf(sampled), func(h *history.Copy) error {
		if object.Version(h.History) != object.Version(sampled) {
			return nil
		}
		accepted.Serving(h.History).Symptoms = symptoms
		return m.Histories.Commit(ctx, h)
	})
}
