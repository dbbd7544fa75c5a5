package clusterbackups

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

const (
	// shortPause is for how long a backup may freeze services at any time.
	shortPause = 3 * time.Second
	// longPause is for how long a schedule may freeze the services of a busy project once a day.
	longPause = time.Minute
	// longPauseInterval is less than a day, so that the pause does not drift out of its window.
	longPauseInterval = 20 * time.Hour
)

// A pausePolicy decides when a scheduled backup may use the long pause. A nil policy never allows it.
type pausePolicy struct {
	store *state.Store
	now   time.Time             // when the backup has started
	busy  []cluster.BusyProject // as of the previous backup
}

// allows reports whether projects that are read together may have the long pause in this backup.
func (p *pausePolicy) allows(projects []string) bool {
	return p != nil && !p.earliest(projects, p.notBefore(projects)).After(p.now)
}

// next returns the Unix time from which the projects may have the long pause, or 0. used means that they
// have had it in this backup.
func (p *pausePolicy) next(projects []string, used bool) int64 {
	if p == nil {
		return 0
	}
	if used {
		return p.earliest(projects, p.now.Add(longPauseInterval)).Unix()
	}
	return p.earliest(projects, p.notBefore(projects)).Unix()
}

func (p *pausePolicy) notBefore(projects []string) time.Time {
	from := p.now
	for _, b := range p.busy {
		if slices.Contains(projects, b.Namespace) && b.Next.After(from) {
			from = b.Next.Time
		}
	}
	return from
}

// earliest returns the first time in the update window from a given time on. Projects that are read
// together may have windows that never overlap, so that of the first applies.
func (p *pausePolicy) earliest(projects []string, from time.Time) time.Time {
	opens, _ := p.window(projects[0]).Next(from)
	if opens.After(from) {
		return opens
	}
	return from
}

// window returns the first update window of a project, or the default one.
func (p *pausePolicy) window(project string) *cluster.Window {
	for _, rule := range p.updateRules(project) {
		if window, err := cluster.ParseWindow(rule.Window); err == nil {
			return window
		}
	}
	window, _ := cluster.ParseWindow(autoupdate.DefaultWindow) // it is valid
	return window
}

// updateRules ignores a policy that is invalid, which the controller of updates reports.
func (p *pausePolicy) updateRules(project string) []autoupdate.Rule {
	row, ok := p.store.Get(state.Key{Kind: object.KindConfigMap, Namespace: project, Name: autoupdate.ObjectName})
	if !ok {
		return nil
	}
	config, err := object.Decode[corev1.ConfigMap](row)
	if err != nil {
		return nil
	}
	policy, err := autoupdate.ParsePolicy(config.Data[autoupdate.PolicyKey])
	if err != nil {
		return nil
	}
	return policy.Rules
}
